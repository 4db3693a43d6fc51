package verify

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/anishathalye/porcupine"
)

// maySilence is whether the caller of such a claim may never learn if it stood in line. Others would make it
// hard for identify: elections number more than their claims, and of who shares a lock and who does not one
// would have to try both.
func (in lineInput) maySilence() bool { return in.kind != Election && !in.alone }

// silence is claims to a lock whose callers were never told whether they stood in line, with the times
// between which they can have. Those who share a lock are not among those who do not.
type silence struct {
	claim lineInput
	spans []span // in the order of their beginnings
}

type span struct{ from, until int64 }

func (s span) meets(other span) bool { return s.from <= other.until && other.from <= s.until }

// crowd is the time in which some claims can have stood in line, one beside the other.
type crowd struct {
	span
	claims int
}

// crowds are those of the claims that can have been made in some time.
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

// identify finds out which claims to locks stood in line though their callers were never told. A namespace
// numbers the claims to its locks one by one: so there was one for each token that nobody was told, made after
// those with smaller tokens and before those with greater ones. Without that the checker would try each of
// these callers at each place of the line, which takes it minutes if there are many. Elections stay as they are.
func identify(history []porcupine.Operation) []porcupine.Operation {
	type about struct {
		name  string
		alone bool
	}
	var silences []*silence
	index := make(map[about]*silence)
	silent := make(map[int]*silence) // by claim
	made := make(map[uint64]span)    // by token
	seen := make(map[uint64]string)  // the name of the lock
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
		if s == nil || in.act == looks { // who looks has no part in the line yet
			known = append(known, op)
		} else if in.act == ends {
			s.spans = append(s.spans, span{op.Call, op.Return})
		}
	}

	for _, s := range silences {
		slices.SortFunc(s.spans, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	}

	// before is until when each token was made at the latest, because a greater one was.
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

// withGaps is the tokens that were told, and those between them. They need not begin with 1, as those of a new namespace are above
// all of deleted ones: so the caller of the first claim must be told of it.
func withGaps(told []uint64) (all []uint64) {
	const gapMax = 1000 // far more than are ever silent at a time
	for i, token := range told {
		all = append(all, token)
		for gap := token + 1; i+1 < len(told) && gap < told[i+1] && gap-token <= gapMax; gap++ {
			all = append(all, gap)
		}
	}
	return all
}
