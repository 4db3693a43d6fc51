package machine_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// within sets the namespace's quotas in a command.
func within(keysMax, bytesMax uint64, c *internalv1.Command) *internalv1.Command {
	c.KeysMax, c.StoredBytesMax = keysMax, bytesMax
	return c
}

func requireQuota(t *testing.T, limit string, r machine.Result) {
	t.Helper()
	var quota *tenancy.QuotaError
	require.ErrorAs(t, r.Err, &quota)
	require.Equal(t, limit, quota.Limit)
}

func TestEachNamespaceIsCheckedAgainstTheQuotaInTheCommand(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	results := s.entry(
		1,
		within(1, 0, put(1, 1, "a", "1", "")),
		within(1, 0, put(1, 1, "b", "1", "")),
		within(1, 0, put(2, 1, "b", "1", "")),
		within(2, 3, put(1, 1, "b", "1", "")),
		within(2, 0, put(1, 1, "b", "1", "")),
		put(1, 1, "c", "1", ""),
	)
	require.NoError(t, results[0].Err)
	requireQuota(t, "keys_max", results[1])
	require.NoError(t, results[2].Err, "each namespace has its own quota")
	requireQuota(t, "stored_bytes_max", results[3])
	require.EqualValues(t, 3, revision(t, results[4]), "each command carries its own limits, and rejected commands change nothing")
	require.NoError(t, results[5].Err)
}

func TestQuotaErrorsAreNotStoredForRetries(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(1, put(1, 1, "a", "1", ""))
	requireQuota(t, "keys_max", s.entry(2, within(1, 0, put(1, 1, "b", "1", "id")))[0])
	require.EqualValues(t, 3, revision(t, s.entry(3, within(2, 0, put(1, 1, "b", "1", "id")))[0]), "the retry is applied as a new request")
	require.EqualValues(t, 3, revision(t, s.entry(4, within(1, 0, put(1, 1, "b", "1", "id")))[0]),
		"a retry gets the stored response, regardless of the current quota")
}

func TestRevokingCompactingAndDeletingSucceedOverQuota(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(1, grant(1, 7, 1), grant(1, 8, 1), putOn(1, 7, "a"), putOn(1, 8, "b"))
	results := s.entry(
		2,
		within(1, 1, revoke(1, 7)),
		within(1, 1, &internalv1.Command{NamespaceId: 1, Epoch: 1, Operation: &internalv1.Command_Compact{
			Compact: &flotillav1.CompactRequest{Revision: 2},
		}}),
		within(1, 1, &internalv1.Command{NamespaceId: 1, Epoch: 1, Operation: &internalv1.Command_Delete{
			Delete: &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: []byte("b")}},
		}}),
	)
	for _, r := range results {
		require.NoError(t, r.Err)
	}
}

// Locks and keys count toward the same namespace quota.
func TestLocksAndKeysShareAQuota(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(1, grant(1, 7, time.Hour), put(1, 1, "a", "1", ""), lockOn(t, 1, 7, "x", ""), put(1, 1, "b", "1", ""))
	require.EqualValues(t, 4, s.state(1).Keys, "a lock uses one row, and its holder uses another")
	held := s.state(1).LiveBytes
	for _, c := range []func() *internalv1.Command{
		func() *internalv1.Command { return put(1, 1, "c", "1", "") },
		func() *internalv1.Command { return lockOn(t, 1, 7, "y", "") },
		func() *internalv1.Command {
			return callOf(t, 1, &flotillav1.CampaignRequest{Name: "z", Lease: 7, Value: make([]byte, 4096)})
		},
	} {
		requireQuota(t, "keys_max", s.entry(2, within(4, 0, c()))[0])
		requireQuota(t, "stored_bytes_max", s.entry(2, within(0, held+1, c()))[0])
	}
	require.Equal(t, held, s.state(1).LiveBytes)
}

// Releasing a lock must succeed in a full namespace, even if granting it to the waiters adds more bytes than the release frees.
func TestLocksCanBeReleasedInAFullNamespace(t *testing.T) {
	t.Parallel()
	for name, free := range map[string]func(token uint64) proto.Message{
		"release": func(token uint64) proto.Message { return &flotillav1.ReleaseLockRequest{Name: "a", Token: token} },
		"force":   func(uint64) proto.Message { return &flotillav1.ForceReleaseLockRequest{Name: "a"} },
	} {
		s := newShard(t)
		s.entry(1, grant(1, 7, time.Hour))
		token := tokenOf(t, s.entry(1, lockOn(t, 1, 7, "a", ""))[0])
		for range 100 {
			s.entry(1, callOf(t, 1, &flotillav1.AcquireLockRequest{Name: "a", Lease: 7, Shared: true, LineUp: true}))
		}
		held := s.state(1).LiveBytes
		require.NoError(t, s.entry(2, within(1, 1, callOf(t, 1, free(token))))[0].Err, name)
		require.Greater(t, s.state(1).LiveBytes, held)
		require.EqualValues(t, 100, s.lockNamed(1, "a").GetHolderCount())
	}
}

func TestCommandsReportTheirRequiredFeatureLevel(t *testing.T) {
	t.Parallel()
	level := func(c *internalv1.Command) uint32 {
		encoded, err := proto.Marshal(c)
		require.NoError(t, err)
		return machine.LevelOf(encoded)
	}
	require.EqualValues(t, 1, level(put(1, 1, "k", "v", "id")))
	require.EqualValues(t, 1, level(grant(1, 7, 1)))
	require.EqualValues(t, 2, level(within(1, 0, put(1, 1, "k", "v", ""))))
	require.EqualValues(t, 2, level(within(0, 1, put(1, 1, "k", "v", ""))))
	require.EqualValues(t, 2, level(&internalv1.Command{Operation: &internalv1.Command_DropNamespaceSlice{
		DropNamespaceSlice: &internalv1.DropNamespaceSlice{},
	}}))
	require.EqualValues(t, 4, level(writing(revoke(1, 7))))
	require.EqualValues(t, 4, level(writing(within(1, 1, put(1, 1, "k", "v", "")), "a")))

	sending := put(1, 1, "k", "v", "")
	sending.Sendable = &internalv1.KeyPrefixes{}
	require.EqualValues(t, 9, level(sending))
	said := put(1, 1, "k", "v", "")
	said.Level = 2
	require.EqualValues(t, 4, level(said), "the level field itself requires level 4")

	said.Level = 9
	require.EqualValues(t, 9, level(said))
	require.Greater(t, machine.LevelOf([]byte{0xfa, 0x3f, 1, 0}), uint32(machine.Level), "an unknown field requires a higher level than this version supports")
}

// Nacks and health reports succeed in a full namespace. From feature level 10 on, a nack's reason or a health note is dropped if
// storing it would exceed the quota.
func TestNackReasonAndHealthNoteAreDroppedIfTheyExceedTheQuota(t *testing.T) {
	t.Parallel()
	remark := strings.Repeat("x", 1000)
	for _, c := range []struct {
		level    uint32
		bytesMax uint64
		want     string
	}{{10, 900, ""}, {10, 9000, remark}, {9, 900, remark}} {
		s := newShard(t)
		s.entry(1, raise(c.level), grant(1, 5, time.Minute))
		do := func(req proto.Message) proto.Message {
			result := s.entry(2, within(0, c.bytesMax, declaring(c.level, callOf(t, 1, req))))[0]
			require.NoError(t, result.Err)
			called, _ := result.Response.(*internalv1.CallAnswer)
			response, err := machine.OpOf(req).Answer(called)
			require.NoError(t, err)
			return response
		}
		do(&flotillav1.RegisterInstanceRequest{Lease: 5, Instance: &flotillav1.Instance{Service: "s", Id: "i", Address: "host", Port: 80}})
		do(&flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{}}})
		received, _ := do(&flotillav1.ReceiveMessagesRequest{Queue: "q"}).(*flotillav1.ReceiveMessagesResponse)
		do(&flotillav1.NackMessagesRequest{Queue: "q", Receipts: []string{received.GetMessages()[0].GetReceipt()}, Reason: remark})
		do(&flotillav1.SetHealthRequest{Service: "s", Id: "i", Health: flotillav1.Health_HEALTH_WARNING, Note: remark})

		peeked, _ := s.ask(1, &flotillav1.PeekMessagesRequest{Queue: "q"}).(*flotillav1.PeekMessagesResponse)
		resolved, _ := s.ask(1, &flotillav1.ResolveServiceRequest{Service: "s"}).(*flotillav1.ResolveServiceResponse)
		require.Equal(t, []string{c.want, c.want}, []string{peeked.GetMessages()[0].GetReason(), resolved.GetInstances()[0].GetHealthNote()})
	}
}
