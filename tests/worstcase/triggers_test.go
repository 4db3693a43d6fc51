package worstcase_test

import (
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// triggerID duplicates the ID of the state machine's trigger module, whose internal package cannot be imported here.
const triggerID = 9

// triggerBatch is the work bound for one batch of trigger messages. It includes a margin for the message groups' rows, which are
// written after the last message.
const triggerBatch = procedure.InlineUnits + slice

func triggerCases() []worstCase {
	return []worstCase{
		{
			name: "a trigger inside a large revision", n: 200, full: 100_000,
			bounds: bounds{"AdvanceTriggers": triggerBatch},
			run: func(s *shard, n int) {
				for i := range n / 100 {
					s.do(txn(100, func(j int) proto.Message { return &flotillav1.PutRequest{Key: []byte(name(100*i + j))} }))
				}
				batch := s.triggers(1, func(int) string { return "n" })
				s.do(&flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{Prefix: []byte("n")}}})
				s.measure()
				s.repeat(batch)
				s.requireSent(n)
			},
		},
		{
			name: "a trigger with large keys and values", n: 10, full: 1000,
			bounds: bounds{"AdvanceTriggers": triggerBatch},
			run: func(s *shard, n int) {
				batch := s.triggers(1, func(int) string { return "" })
				for i := range n {
					s.do(&flotillav1.PutRequest{Key: []byte(padded(i, 4<<10)), Value: make([]byte, 16<<10<<(i%2*4))})
				}
				s.measure()
				s.repeat(batch)
				s.requireSent(n)
			},
		},
		{
			name: "saving and sending the backlogs of the most triggers", n: 100, full: 5000,
			bounds: bounds{"PurgeSlice": 2 * background, "AdvanceTriggers": triggerBatch},
			run: func(s *shard, n int) {
				batch := s.triggers(tenancy.TriggersMax, func(int) string { return "" })
				s.fill(n, 200, 0)
				s.do(&flotillav1.CompactRequest{Revision: call[*flotillav1.PutResponse](s, &flotillav1.PutRequest{Key: []byte("last")}).GetRevision()})
				s.measure()
				s.repeat(&internalv1.PurgeSlice{EventsMax: 512})
				s.repeat(batch)
				s.requireSent(n + 1)
			},
		},
		{
			name: "changing and deleting a trigger that is far behind", n: 3000, full: 100_000,
			bounds: bounds{"ChangeTrigger": slice, "trigger timer: earlier settings": slice, "trigger timer: discard": slice},
			run: func(s *shard, n int) {
				s.triggers(1, func(int) string { return "" })
				s.fill(n, 200, 0)
				s.measure()
				s.triggers(1, func(int) string { return "other" })
				s.pass(time.Second)
				require.Greater(s.tb, s.countRows(machine.TableProcedures), n)
				s.do(&internalv1.ChangeTriggerRequest{Name: padded(0, 128), Change: internalv1.TriggerChange_TRIGGER_CHANGE_DELETE})
				s.pass(time.Second)
				require.Zero(s.tb, s.countRows(machine.TableProcedures))
			},
		},
		{
			name: "the most triggers behind other keys", n: 100, full: 100_000,
			bounds: bounds{
				"AdvanceTriggers": triggerBatch, "ChangeTrigger": 4 * few, "ReadTriggers": 4 * few, "trigger timer: reminder": 4 * few,
				"Txn": inline,
			},
			run: func(s *shard, n int) {
				s.measure()
				prefix := func(i int) string { return padded(i, 512) }
				batch := s.triggers(tenancy.TriggersMax, prefix)
				s.do(&flotillav1.PutRequest{Key: []byte("other")})
				s.do(txn(tenancy.TriggersMax, func(i int) proto.Message { return &flotillav1.PutRequest{Key: []byte(prefix(i))} }))
				for range n / 100 {
					s.do(txn(100, func(i int) proto.Message { return &flotillav1.PutRequest{Key: []byte(name(i))} }))
				}
				s.pass(time.Second)
				s.repeat(batch)
				s.requireSent(1)
			},
		},
	}
}

// The triggers method creates n triggers with names of the maximum length. It returns the request that makes them enqueue their pending
// key changes.
func (s *shard) triggers(n int, prefix func(i int) string) *internalv1.AdvanceTriggersRequest {
	batch := &internalv1.AdvanceTriggersRequest{}
	for i := range n {
		set := call[*internalv1.ChangeTriggerResponse](s, &internalv1.ChangeTriggerRequest{
			Name: padded(i, 128), Change: internalv1.TriggerChange_TRIGGER_CHANGE_SET,
			Settings: &flotillav1.TriggerSettings{Prefix: []byte(prefix(i)), Queue: padded(i, 256), IncludeValues: true},
		})
		batch.ValidVersions = append(batch.ValidVersions, set.GetTrigger().GetVersion())
	}
	return batch
}

func (s *shard) requireSent(n int) {
	for _, t := range call[*internalv1.ReadTriggersResponse](s, &internalv1.ReadTriggersRequest{}).GetTriggers() {
		require.EqualValues(s.tb, n, t.GetSent())
	}
}
