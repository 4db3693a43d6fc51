package host_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
)

// As the disk fills up, ordinary writes are rejected first, and commands that free space are rejected later. Reads are always served.
func TestWritesAreAcceptedOrRejectedBasedOnFreeDiskSpace(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	n.put(10, "a", "1")
	put := &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: &flotillav1.PutRequest{Key: []byte("b")}}}
	remove := &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Delete{Delete: &flotillav1.DeleteRequest{
		Target: &flotillav1.DeleteRequest_Key{Key: []byte("c")},
	}}}
	txn := func(success, failure *flotillav1.TxnOperation) *internalv1.Command {
		inner := &flotillav1.TxnRequest{Failure: []*flotillav1.TxnOperation{failure}}
		return &internalv1.Command{NamespaceId: 10, Epoch: 1, Operation: &internalv1.Command_Txn{Txn: &flotillav1.TxnRequest{
			Success: []*flotillav1.TxnOperation{success, {Operation: &flotillav1.TxnOperation_Txn{Txn: inner}}},
		}}}
	}
	_, err := n.host.Propose(t.Context(), dataShard, "tenant", &internalv1.Command{
		Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: machine.Level}},
	})
	require.NoError(t, err)
	call := func(req proto.Message) *internalv1.Command {
		called, err := machine.OpOf(req).Call(req)
		require.NoError(t, err)
		return &internalv1.Command{NamespaceId: 10, Epoch: 1, Level: machine.LevelServing, Operation: &internalv1.Command_Call{Call: called}}
	}
	messages := &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{}}}
	send := &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_SendMessages{SendMessages: messages}}
	unschedule := &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_DeleteSchedule{DeleteSchedule: &flotillav1.DeleteScheduleRequest{Name: "s"}}}
	for _, test := range []struct {
		name    string
		command *internalv1.Command
		until   shards.Room // the fullest state of the disk in which the command is still accepted
	}{
		{"put", putCommand(10, "a", "2"), shards.RoomForAll},
		{"transaction that puts", txn(put, remove), shards.RoomForAll},
		{"transaction that may put", txn(remove, put), shards.RoomForAll},
		{"transaction that deletes", txn(remove, remove), shards.RoomForDeletions},
		{"delete", &internalv1.Command{NamespaceId: 10, Epoch: 1, Operation: &internalv1.Command_Delete{Delete: remove.GetDelete()}}, shards.RoomForDeletions},
		{"sending", call(messages), shards.RoomForAll},
		{"receiving", call(&flotillav1.ReceiveMessagesRequest{Queue: "q"}), shards.RoomForMaintenance},
		{"acknowledging", call(&flotillav1.AckMessagesRequest{Queue: "q", Receipts: []string{"1-0-0"}}), shards.RoomForMaintenance},
		{"transaction that sends", txn(remove, send), shards.RoomForAll},
		{"transaction that removes a schedule", txn(remove, unschedule), shards.RoomForDeletions},
		{"purge", &internalv1.Command{Operation: &internalv1.Command_PurgeSlice{PurgeSlice: &internalv1.PurgeSlice{EventsMax: 1}}}, shards.RoomForMaintenance},
	} {
		for room := shards.RoomForAll; room <= shards.RoomForNothing; room++ {
			n.host.SetRoom(room)
			require.Equal(t, room != shards.RoomForAll, n.host.ReadOnly())
			_, err := n.host.Propose(t.Context(), dataShard, "tenant", test.command)
			if room <= test.until {
				require.NoError(t, err, "%s with room %d", test.name, room)
			} else {
				require.ErrorIs(t, err, shards.ErrDiskFull, "%s with room %d", test.name, room)
			}
			require.NotEmpty(t, n.get(10, "a").GetValue())
		}
	}
}

// A replica with a full disk accepts no entries. The others continue, and it catches up once it has space again.
func TestReplicaWithAFullDiskAcceptsNoEntries(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, n2, n3 := g.three()
		g.put([]*host.Host{n1}, "a", "before")
		require.Equal(t, "before", g.get(n3, "a"))
		n3.SetRoom(shards.RoomForNothing)
		for i := range 20 {
			g.put([]*host.Host{n1, n2}, "a", fmt.Sprint(i))
		}
		status := func(h *host.Host) uint64 {
			s, ok := h.ShardStatus(dataShard)
			require.True(t, ok)
			return s.Applied
		}
		require.Less(t, status(n3), max(status(n1), status(n2)))
		n3.SetRoom(shards.RoomForAll)
		require.Equal(t, "19", g.get(n3, "a"))
	})
}
