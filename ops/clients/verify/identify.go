package verify

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/anishathalye/porcupine"
)

// maySilence reports whether this claim is allowed to become a silent claim, which is a claim whose caller never learns whether
// it was queued. Two kinds of claims are excluded, because they would complicate identify. Claims in elections are excluded
// because elections also use tokens for other purposes. Exclusive claims on a shared lock are excluded because the checker would
// have to try both modes for each missing token.
func (in lineInput) maySilence() bool { return in.kind != Election && !in.alone }

// silence collects the silent claims on one lock, which are the claims whose callers never learned whether they were queued. It
// holds the time spans in which they may have been queued. Shared and exclusive claims are collected separately.
type silence struct {
	claim lineInput
	spans []span // sorted by start time
}

type span struct{ from, until int64 }

func (s span) meets(other span) bool { return s.from <= other.until && other.from <= s.until }

// A crowd is the union of several overlapping time spans, during which several silent claims may have been queued at once.
type crowd struct {
	span
	claims int
}

// crowds selects the spans of the silent claims that overlap the given span. It merges the selected spans that overlap each
// other, and returns the results.
func (s *silence) crowds(made span) (all []crowd) {
	for _, one := range s.spans {
		if !one.meets(made) {
			continue
		}
		if last := len(all) - 1; last >= 0 && all[last].meets(one) {
			all[last].until = max(all[last].until, one.until)
			all[last].claims++
			continue
		}
		all = append(all, crowd{one, 1})
	}
	return all
}

// identify rewrites a history to assign tokens to the silent claims, whose callers never learned whether they were queued.
//
// A namespace numbers its lock claims consecutively. Each token that no caller received must therefore belong
// to a silent claim, which was made after the claims with smaller tokens and before those with larger tokens.
// Without this step, the checker would try every silent claim at every position in the wait queue, which takes
// minutes if there are many. Elections are left unchanged.
func identify(history []porcupine.Operation) []porcupine.Operation {
	type about struct {
		name  string
		alone bool
	}
	var silences []*silence
	index := make(map[about]*silence)
	silent := make(map[int]*silence) // the group of each silent claim, by claim number
	made := make(map[uint64]span)    // the time span of the call that received each token
	seen := make(map[uint64]string)  // the lock in which each token was observed
	for _, op := range history {
		in, out := as[lineInput](op.Input), as[lineOutput](op.Output)
		for _, token := range slices.Concat(out.holders, out.waiters) {
			seen[token] = in.name
		}
		switch {
		case in.act != joins || in.kind == Election || out.where == gone:
		case out.token != 0:
			made[out.token] = span{op.Call, op.Return}
		default:
			s := index[about{in.name, in.alone}]
			if s == nil {
				s = &silence{claim: in}
				index[about{in.name, in.alone}], silences = s, append(silences, s)
			}
			silent[in.claim] = s
		}
	}
	var known []porcupine.Operation
	for _, op := range history {
		in := as[lineInput](op.Input)
		s := silent[in.claim]
		if s == nil || in.act == looks { // a read does not affect the wait queue, so it is always kept
			known = append(known, op)
		} else if in.act == ends {
			s.spans = append(s.spans, span{op.Call, op.Return})
		}
	}

	for _, s := range silences {
		slices.SortFunc(s.spans, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	}

	// Compute the latest time at which each token can have been issued. Tokens are issued in increasing order, so a token was
	// issued before any call that received a higher token returned.
	tokens := withGaps(slices.Sorted(maps.Keys(made)))
	before, latest := make(map[uint64]int64), int64(math.MaxInt64)
	for _, token := range slices.Backward(tokens) {
		if told, ok := made[token]; ok {
			latest = min(latest, told.until)
		}
		before[token] = latest
	}
	after, claims := int64(math.MinInt64), 0
	for _, token := range tokens {
		if told, ok := made[token]; ok {
			after = max(after, told.from)
			continue
		}
		for _, s := range silences {
			if name := seen[token]; name != "" && name != s.claim.name {
				continue
			}
			for _, c := range s.crowds(span{after, before[token]}) {
				claims++
				in, began := s.claim, max(c.from, after)
				in.claim, in.silent, in.act = -claims, c.claims, joins
				known = append(known, porcupine.Operation{
					Input: in, Output: lineOutput{token: token}, Call: began, Return: min(c.until, before[token]),
				})
				in.act = ends
				known = append(known, porcupine.Operation{Input: in, Output: lineOutput{}, Call: began, Return: c.until})
			}
		}
	}
	return known
}

// withGaps takes the sorted tokens that callers received, and returns them together with the missing tokens in between. Tokens
// need not start at 1, because a new namespace continues above the numbers that deleted namespaces reached. A gap before the
// first known token therefore cannot be detected, which is why the token of the first claim must be known.
func withGaps(told []uint64) (all []uint64) {
	const gapMax = 1000 // far more than the number of consecutive silent claims
	for i, token := range told {
		all = append(all, token)
		for gap := token + 1; i+1 < len(told) && gap < told[i+1] && gap-token <= gapMax; gap++ {
			all = append(all, gap)
		}
	}
	return all
}
