package verify

import (
	"fmt"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
)

// LineKind is what a name stands for, which stays the same.
type LineKind int

// The kinds of lines.
const (
	Exclusive LineKind = iota // a lock that one holds alone
	Shared                    // a lock that readers hold together
	Counted                   // a lock that so many hold as it has permits
	Election                  // a leadership, with a value
)

// String implements fmt.Stringer.
func (k LineKind) String() string {
	return [...]string{"exclusive", "shared", "counted", "election"}[k]
}

// permits is how many hold a counted lock at a time.
const permits = 2

// act is what a claim does, or what befalls it.
type act int

const (
	joins     act = iota // it is made, and gets a token
	awaits               // its caller learns where it stands
	leaves               // it gives up what it has, or its place
	writes               // a write carries its token as a fence
	proclaims            // it changes its value
	ends                 // its lease may expire silently
	looks                // reads the wait queue or leader
)

// lineInput is what a caller asked for.
type lineInput struct {
	act  act
	name string
	kind LineKind
	// claim is the number that the claim has in the history: its caller may never learn the token.
	claim int
	alone bool // exclusive
	value int  // of a candidate
	// silent is nonzero if no caller learned of the claim: see identify. It limits how many such claims of the
	// same mode can be queued at once. At that limit, the token belongs to another claim.
	silent int
}

// where is a caller's reported state in the wait queue.
type where int

const (
	untold where = iota
	gone
	waiting
	holding
)

// lineOutput is the caller's response.
type lineOutput struct {
	token uint64 // of joins; 0 if it is not known
	where where  // for joins and awaits; gone if the claim was rejected instead of waiting
	ahead int    // for joins with a position: the waiters ahead
	done  bool   // leaves, writes and proclaims: it succeeded
	// unknown means that a proclamation may have failed, or may apply later.
	unknown bool
	// holders and waiters are the tokens that were seen in the line, and value is that of who leads.
	holders, waiters []uint64
	value            int
}

// place is a claim in the line.
type place struct {
	claim int
	token uint64 // 0 if unreported
	alone bool
	value int
	// silent marks an unreported claim.
	silent bool
}

// line is a lock or an election: those who hold it, and behind them those who wait. It is never changed in
// place, for the checker goes back to earlier ones.
type line struct {
	last   uint64 // token
	places []place
	// absent are silent claims that never stood in line: they have either joined or ended in the history, and not yet both.
	absent []int
}

// holders is how many of the line hold the lock: as many from its front as can do so together.
func (l line) holders(kind LineKind) int {
	alone := slices.IndexFunc(l.places, func(p place) bool { return p.alone })
	switch {
	case kind == Shared && alone < 0:
		return len(l.places)
	case kind == Shared:
		return max(alone, 1)
	case kind == Counted:
		return min(permits, len(l.places))
	default:
		return min(1, len(l.places))
	}
}

// find is where a claim stands in the line; -1 if it does not.
func (l line) find(claim int) int {
	return slices.IndexFunc(l.places, func(p place) bool { return p.claim == claim })
}

// where returns a claim's reported state.
func (l line) where(kind LineKind, claim int) where {
	switch i := l.find(claim); {
	case i < 0:
		return gone
	case i < l.holders(kind):
		return holding
	default:
		return waiting
	}
}

// without is the line after a claim has left, if it was there.
func (l line) without(claim int) line {
	if i := l.find(claim); i >= 0 {
		l.places = slices.Delete(slices.Clone(l.places), i, i+1)
	}
	return l
}

// miss is the line after a silent claim has joined or ended that is not in it. One that ends first was never there, so
// the checker also tries the line without it: another one may have had its token.
func (l line) miss(claim int) line {
	if i, found := slices.BinarySearch(l.absent, claim); found {
		l.absent = slices.Delete(slices.Clone(l.absent), i, i+1)
	} else {
		l.absent = slices.Insert(slices.Clone(l.absent), i, claim)
	}
	return l
}

// step reports whether a response is legal, and returns the next state.
func (l line) step(in lineInput, out lineOutput) (bool, line) {
	switch in.act {
	case joins:
		return l.join(in, out)
	case awaits:
		return l.where(in.kind, in.claim) == out.where, l
	case leaves:
		return out.done == (l.find(in.claim) >= 0), l.without(in.claim)
	case writes:
		return out.done == (l.where(in.kind, in.claim) == holding), l
	case proclaims:
		return l.proclaim(in, out)
	case ends:
		if in.silent > 0 && l.find(in.claim) < 0 {
			return true, l.miss(in.claim)
		}
		return true, l.without(in.claim)
	case looks:
		return l.shows(in.kind, out), l
	default:
		return false, l
	}
}

// silent counts the queued unreported claims of the given mode.
func (l line) silent(alone bool) (n int) {
	for _, p := range l.places {
		if p.silent && p.alone == alone {
			n++
		}
	}
	return n
}

func (l line) join(in lineInput, out lineOutput) (bool, line) {
	after := line{
		last: max(l.last, out.token), places: append(slices.Clone(l.places), place{in.claim, out.token, in.alone, in.value, in.silent > 0}),
		absent: l.absent,
	}
	switch {
	case in.silent > 0 && (out.token <= l.last || l.silent(in.alone) >= in.silent || slices.Contains(l.absent, in.claim)):
		return true, l.miss(in.claim)
	case out.token != 0 && out.token <= l.last:
		return false, l
	case out.where == untold:
		return true, after
	case out.where == gone:
		return after.where(in.kind, in.claim) == waiting, l
	default:
		return after.where(in.kind, in.claim) == out.where && len(l.places)-l.holders(in.kind) == out.ahead, after
	}
}

func (l line) proclaim(in lineInput, out lineOutput) (bool, line) {
	i := l.find(in.claim)
	if i >= 0 {
		l.places = slices.Clone(l.places)
		l.places[i].value = in.value
	}
	return out.unknown || out.done == (i >= 0), l
}

// shows is whether a reader may have seen the line so. Of an election it sees who leads.
func (l line) shows(kind LineKind, out lineOutput) bool {
	holders, seen := l.holders(kind), l.places
	if kind == Election {
		seen = seen[:holders]
		if holders > 0 && seen[0].value != out.value {
			return false
		}
	}
	return len(out.holders) == holders && slices.EqualFunc(seen, slices.Concat(out.holders, out.waiters), func(p place, token uint64) bool {
		return p.token == 0 || p.token == token
	})
}

// lineModel is the sequential specification of a lock or an election.
func lineModel() porcupine.Model {
	return porcupine.Model{
		Partition: partitionLines,
		Init:      func() any { return line{} },
		Step: func(before, in, out any) (bool, any) {
			return as[line](before).step(as[lineInput](in), as[lineOutput](out))
		},
		Equal: func(a, b any) bool {
			one, other := as[line](a), as[line](b)
			return one.last == other.last && slices.Equal(one.places, other.places) && slices.Equal(one.absent, other.absent)
		},
		DescribeOperation: func(in, out any) string { return describeAct(as[lineInput](in), as[lineOutput](out)) },
		DescribeState:     func(s any) string { return fmt.Sprintf("%+v", s) },
	}
}

// partitionLines is a history by names.
func partitionLines(history []porcupine.Operation) [][]porcupine.Operation {
	var parts [][]porcupine.Operation
	index := make(map[string]int)
	for _, op := range history {
		name := as[lineInput](op.Input).name
		i, ok := index[name]
		if !ok {
			i = len(parts)
			index[name], parts = i, append(parts, nil)
		}
		parts[i] = append(parts[i], op)
	}
	return parts
}

func describeAct(in lineInput, out lineOutput) string {
	names := [...]string{"joins", "awaits", "leaves", "writes", "proclaims", "ends", "looks"}
	places := [...]string{"", "gone", "waiting", "holding"}
	var b strings.Builder
	fmt.Fprintf(&b, "%s: ", in.name)
	switch in.act {
	case looks:
		fmt.Fprintf(&b, "%d hold it, %d wait, the value is %d", out.holders, out.waiters, out.value)
	case joins:
		fmt.Fprintf(&b, "%d joins (alone=%t) with %d: token %d, %s, %d ahead", in.claim, in.alone, in.value, out.token, places[out.where], out.ahead)
	case awaits:
		fmt.Fprintf(&b, "%d is %s", in.claim, places[out.where])
	case ends:
		fmt.Fprintf(&b, "%d may end", in.claim)
	default:
		fmt.Fprintf(&b, "%d %s %d: done=%t, unknown=%t", in.claim, names[in.act], in.value, out.done, out.unknown)
	}
	return b.String()
}
