package machine

import (
	"encoding/binary"
	"strings"

	"google.golang.org/grpc/codes"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// The SDKs mark the request IDs that they generate, in the form "sdk~GROUP~NUMBER". A group has the IDs that one client generated
// within one second. When a busy shard evicts such an ID, it stores one row for the whole group instead of one for each response.
// From then on, it rejects every ID of the group that it does not know.
//
// A group takes the place of the ID's age. A client cannot know that age, because a request can be delayed after it was sent, and
// the shard cannot trust a client's clock.

const (
	generatedPrefix = "sdk~"
	// groupAgeMinMS is the age from which a response is evicted with its group. It leaves time for the first attempts of the group's
	// other requests.
	groupAgeMinMS = 5000
	// groupKeptMS is the retention of a group's row. The extra minute saves rewriting the row for each evicted response.
	groupKeptMS = answerKeptMS + 60*1000
)

// ErrForgotten rejects a request that may be the retry of a write that the shard no longer remembers.
var ErrForgotten = refusal.ByState(refusal.Error{
	Reason: flotillav1.Reason_REASON_OUTCOME_UNKNOWN, Code: codes.Unknown, HTTPStatus: 504, Metadata: refusal.Metadata{"forgotten": true},
	Message: "the request is too old for this busy shard to know whether it was already applied",
	Advice:  "this attempt was not applied; check the result before you send the write again with a new request ID",
})

// groupOf returns a hash of a request ID's group, or 0 if the request must never be rejected with ErrForgotten.
func groupOf(ns tenancy.NamespaceID, requestID string, c *internalv1.Command) uint64 {
	rest, generated := strings.CutPrefix(requestID, generatedPrefix)
	group, _, numbered := strings.Cut(rest, "~")
	if !generated || !numbered || !isFrequent(c) {
		return 0
	}
	return max(keyedHash(uint64(ns), []byte(group)), 1)
}

// isFrequent reports whether a command is one of the writes that fill a shard's memory fastest. These exclude requests that can
// wait before they are applied, and acknowledgements and releases, whose rejection would leave a message or a lock in use.
func isFrequent(c *internalv1.Command) bool {
	switch op := c.GetOperation().(type) {
	case *internalv1.Command_Put, *internalv1.Command_Delete:
		return true
	case *internalv1.Command_Txn:
		for op := range Parts(OpOf(op.Txn), op.Txn) {
			if op == nil || op.IsCall && op.FreesSpace {
				return false
			}
		}
		return true
	case *internalv1.Command_Call:
		called := procedures.OpOf(op.Call)
		return called != nil && called.Frequent
	default:
		return false
	}
}

// These are the kinds of a group's rows in TableEvicted.
const (
	// groupForgotten means that some of the group's responses were discarded.
	groupForgotten = 0
	// groupSpilled means that some of the group's responses have their own rows, because they were evicted before groupAgeMinMS.
	groupSpilled = 1
)

const groupKeyBytes = 9

func groupKey(group uint64, kind byte) []byte {
	return append(binary.BigEndian.AppendUint64(make([]byte, 0, groupKeyBytes), group), kind)
}

// wholeGroups caches which groups have no rows in TableEvicted. Nearly all new writes are in such a group, and need no lookup on
// disk. The cache differs between replicas, but does not affect results.
type wholeGroups struct {
	slots *[wholeGroupsMax]wholeGroup // allocated on first use, because few shards need it
}

const wholeGroupsMax = 4096

type wholeGroup struct {
	ns    tenancy.NamespaceID
	group uint64
}

func (w *wholeGroups) slot(group uint64) *wholeGroup {
	if w.slots == nil {
		w.slots = new([wholeGroupsMax]wholeGroup)
	}
	return &w.slots[group%wholeGroupsMax]
}
