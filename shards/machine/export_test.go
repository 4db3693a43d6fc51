package machine

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/config"
	"github.com/flotillakv/flotilla/shards/procedures/lock"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/shards/procedures/ratelimit"
	"github.com/flotillakv/flotilla/shards/procedures/registry"
	"github.com/flotillakv/flotilla/shards/procedures/schedule"
	"github.com/flotillakv/flotilla/shards/procedures/trigger"
	"github.com/flotillakv/flotilla/shards/procedures/workgroup"
	"github.com/flotillakv/flotilla/tenancy"
)

// NotesID is the ID of a test-only procedure. A procedure is a state machine module, like those for locks and queues. This one shows that
// adding a procedure to the procedure table needs no other change in this package. Its request type is internal.v1.Call, which no real
// operation uses. A request attaches an object, called a note, to a lease. One second later, a timer attaches another note to the lease
// with the next ID. The same happens when a lease that has a note ends.
const NotesID = 250

// Replace the table of procedures (state machine modules) with a table that includes the test-only procedure.
var _ = func() bool {
	hangNext := func(why string) func(procedure.Tx, []byte) {
		return func(tx procedure.Tx, name []byte) {
			next := append(bytes.Clone(name), why...)
			next[0]++
			if err := tx.AttachToLease(int64(next[0]), next); err != nil && !errors.Is(err, mvcc.ErrLeaseNotFound) {
				procedure.Fail(err)
			}
		}
	}
	procedures = procedure.NewTable(lock.Procedure(), queue.Procedure(), schedule.Procedure(), registry.Procedure(), config.Procedure(), workgroup.Procedure(), keysProcedure(), ratelimit.Procedure(), trigger.Procedure(), &procedure.Procedure{
		ID: NotesID, OnLease: tenancy.ActionQueueReceive, Wake: hangNext(" was woken"), LeaseEnded: hangNext(" was left"),
		Ops: []*procedure.Op{procedure.Write(procedure.Declaration[*internalv1.Call]{
			Number: 1, Level: Level, Check: func(*internalv1.Call) error { return nil },
		}, func(tx procedure.Tx, req *internalv1.Call) (*internalv1.CallAnswer, error) {
			tx.WakeAt(tx.ClockMS()+1000, req.GetRequest())
			return &internalv1.CallAnswer{}, tx.AttachToLease(int64(req.GetRequest()[0]), req.GetRequest())
		}), procedure.Internal(procedure.Write(procedure.Declaration[*internalv1.CallAnswer]{
			Number: 2, Check: func(*internalv1.CallAnswer) error { return nil },
		}, writeInAnyOrder))},
	})
	operations = procedures.With(operations.Requests()...)
	return true
}()

// writeInAnyOrder is operation 2 of the test-only procedure. It always writes the same rows, but accesses them in reverse order on a
// machine that has an overhead.
func writeInAnyOrder(tx procedure.Tx, _ *internalv1.CallAnswer) (*internalv1.CallAnswer, error) {
	keys := [][]byte{{1}, {2}, {3}}
	if tx.Spent() > 0 {
		slices.Reverse(keys)
	}
	for _, key := range keys {
		tx.SetRow(key, key)
	}
	return &internalv1.CallAnswer{}, nil
}

// These are the limits on stored responses, exported for tests.
const (
	AnswersKeptMax     = answersKeptMax
	AnswersOutlivedMax = answersOutlivedMax
)

// KeepAnswers overrides the limit on stored responses. Call it before Load, with the same value on all replicas.
func (m *Machine) KeepAnswers(max int) { m.requests.max = max }

// RequestDigest returns the string that identifies a request ID in the result of KeptAnswers.
func RequestDigest(ns tenancy.NamespaceID, requestID string) string {
	return fmt.Sprintf("%x", digestOf(ns, requestID))
}

// LeaseKeys exports leaseKeys, so that a test can choose the size limit.
func LeaseKeys(rows Rows, ns tenancy.NamespaceID, id int64, bytesMax int) ([][]byte, error) {
	return leaseKeys(rows, ns, id, bytesMax)
}

// KeyedHash exports the hash function that is used to compare requests.
func KeyedHash(key uint64, text []byte) uint64 { return keyedHash(key, text) }

// KeptAnswers returns the digests of each namespace's stored responses, oldest first.
func (m *Machine) KeptAnswers() map[tenancy.NamespaceID][]string {
	kept := make(map[tenancy.NamespaceID][]string)
	r := m.requests
	for ns, one := range r.byNamespace {
		for number := one.oldest; len(kept[ns]) < one.count; number = r.answers.at(number).next {
			kept[ns] = append(kept[ns], fmt.Sprintf("%x", r.answers.at(number).digest))
		}
	}
	return kept
}

// AnswerBytes returns the size of all stored responses on disk, and the size of the responses that have not been evicted.
func (m *Machine) AnswerBytes() (stored, kept int) {
	return m.requests.entries.stored, m.requests.entries.kept
}

// AnswersIndex dumps the in-memory index of stored responses as text, so that tests can compare the indexes of two machines.
func (m *Machine) AnswersIndex() string {
	var out strings.Builder
	r := m.requests
	fmt.Fprintf(&out, "%d kept, %d found, %d of %d bytes\n", r.count, r.numbers.len(), r.entries.kept, r.entries.stored)
	for _, ns := range slices.Sorted(maps.Keys(r.byNamespace)) {
		one := r.byNamespace[ns]
		fmt.Fprintf(&out, "namespace %d: %d after %d\n", ns, one.count, one.forgotten)
		for number, i := one.oldest, 0; i < one.count; number, i = r.answers.at(number).next, i+1 {
			a := r.answers.at(number)
			fmt.Fprintf(&out, "  %x in %d, %d bytes, found %t\n", a.digest, a.entry, a.bytes, r.numbers.get(a.digest, &r.answers) == number)
		}
	}

	for _, e := range r.entries.all {
		if e.kept == 0 {
			continue
		}
		fmt.Fprintf(&out, "entry %d at %d: %d of %d bytes, of", e.index, e.atMS, e.kept, e.stored)
		for _, one := range e.responseLists {
			if r.has(one, e.index) {
				fmt.Fprintf(&out, " %d", one.ns)
			}
		}
		out.WriteByte('\n')
	}
	return out.String()
}

// IDSet exports idSet, the ordered set of namespace IDs that the maintenance backlog uses.
type IDSet struct{ ids idSet }

// Set adds or removes an id.
func (s *IDSet) Set(id tenancy.NamespaceID, add bool) {
	if add {
		s.ids.add(id)
	} else {
		s.ids.remove(id)
	}
}

// After returns the next greater ID in the set, and wraps around at the end.
func (s *IDSet) After(id tenancy.NamespaceID) tenancy.NamespaceID { return s.ids.after(id) }
