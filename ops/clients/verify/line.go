package verify

import (
	"fmt"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
)

// LineKind is the type of a lock or election. Each name is used with only one kind.
type LineKind int

// These are the kinds of locks and elections.
const (
	Exclusive LineKind = iota // a lock with a single holder
	Shared                    // a read-write lock
	Counted                   // a semaphore, with one holder per permit
	Election                  // a leader election, in which each candidate has a value
)

// String implements fmt.Stringer.
func (k LineKind) String() string {
	return [...]string{"exclusive", "shared", "counted", "election"}[k]
}

// permits is the maximum number of concurrent holders of a counted lock.
const permits = 2

// act is the type of an operation in the history of a lock or election.
type act int

const (
	joins     act = iota // a claim is made, and gets a token
	awaits               // the caller learns whether its claim is waiting, granted or gone
	leaves               // the claim is released, or leaves the wait queue
	writes               // a write is fenced with the claim's token
	proclaims            // a candidate changes its value
	ends                 // the claim's lease may expire without the caller noticing
	looks                // a caller reads the wait queue or the leader
)

// lineInput is the request of an operation on a lock or election.
type lineInput struct {
	act  act
	name string
	kind LineKind
	// claim identifies the claim in the history. The token cannot be used for this, because the caller may never learn it.
	claim int
	alone bool // an exclusive claim on a shared lock
	value int  // the candidate's value in an election
	// silent is nonzero for a claim whose caller never learned whether it was queued (see identify). The value is the maximum
	// number of such claims, of the same mode, that can be in the wait queue at once. If that many are already queued, the model
	// assumes that this claim was never queued, and that its token belongs to another claim.
	silent int
}

// A where value is the status of a claim, as the server reported it to the caller: gone, waiting or holding the lock. The zero
// value means that the response did not include a status.
type where int

const (
	untold where = iota
	gone
	waiting
	holding
)

// lineOutput is the response that the caller received.
type lineOutput struct {
	token uint64 // the token that the claim received, or 0 if the caller never learned it
	// where is the claim's status in the response to a request that makes or awaits a claim. The status gone can also mean
	// that the claim was rejected instead of queued.
	where where
	ahead int  // the number of waiters ahead of a new claim, if the response reported it
	done  bool // whether a release, a fenced write or a change of the leader's value succeeded
	// unknown is set if the caller did not learn the outcome of a Proclaim call. The call may have failed, or may take effect
	// later.
	unknown bool
	// holders and waiters are the tokens that a read returned, and value is the leader's value.
	holders, waiters []uint64
	value            int
}

// A place is one claim in the model's list of holders and waiters.
type place struct {
	claim int
	token uint64 // 0 if the caller never learned the token
	alone bool
	value int
	// silent is set if the caller that made the claim never learned whether it was queued (see identify).
	silent bool
}

// line is the model's state of a lock or an election: the holders, followed by the waiters. It is never modified in place,
// because the checker backtracks to earlier states.
type line struct {
	last   uint64 // the highest token issued so far
	places []place
	// absent lists the silent claims (see identify) that the model assumes were never queued. Each silent claim has two
	// operations in the history: one that makes the claim, and one that ends it. The claim is added to the list when the first
	// of them is processed, and removed when the second is.
	absent []int
}

// holders returns the number of claims that hold the lock. The holders are the claims at the front of the queue, as many as can
// hold the lock together.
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

// find returns a claim's position among the holders and waiters, or -1 if it is not queued.
func (l line) find(claim int) int {
	return slices.IndexFunc(l.places, func(p place) bool { return p.claim == claim })
}

// where returns the status that the server should report for a claim: gone, waiting or holding the lock.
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

// without returns a copy of the state with the claim removed, if it was present.
func (l line) without(claim int) line {
	if i := l.find(claim); i >= 0 {
		l.places = slices.Delete(slices.Clone(l.places), i, i+1)
	}
	return l
}

// miss handles an operation that makes or ends a silent claim (see identify) that is not in the wait queue. It adds the claim
// to l.absent, or removes it if it is already listed. If the checker orders the end of the claim before its start, the claim
// is treated as never queued. The checker can thus also try the history without this claim, which is necessary because the
// claim's token may belong to another claim.
func (l line) miss(claim int) line {
	if i, found := slices.BinarySearch(l.absent, claim); found {
		l.absent = slices.Delete(slices.Clone(l.absent), i, i+1)
	} else {
		l.absent = slices.Insert(slices.Clone(l.absent), i, claim)
	}
	return l
}

// step reports whether the model allows the given response to a request in this state, and returns the next state.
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

// silent counts the claims in the queue whose callers never learned that they were queued. If alone is set, it counts only the
// exclusive claims on a shared lock. Otherwise, it counts only the other claims.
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

// shows reports whether the result of a read matches this state. For an election, a read returns only the leader.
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

// partitionLines splits a history by the name of the lock or election.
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
