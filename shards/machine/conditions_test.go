package machine_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

func newBucketShard(t *testing.T) *shard {
	t.Helper()
	s := newShard(t)
	s.entry(0, raise(machine.Level))
	return s
}

func onePerSecond(name string) *flotillav1.RateLimit {
	return &flotillav1.RateLimit{Name: name, Rate: 1}
}

func checkBucket(t *testing.T, name, requestID string) *internalv1.Command {
	t.Helper()
	return callOf(t, 1, &flotillav1.CheckRateLimitRequest{RequestId: requestID, Limit: onePerSecond(name)})
}

// guardedPut returns a transaction that puts a key only if all of the given rate limits allow the request.
func guardedPut(key, requestID string, buckets ...string) *internalv1.Command {
	c := inTxn(put(1, 1, key, "v", ""))
	c.Level, c.GetTxn().RequestId = machine.Level, requestID
	for _, name := range buckets {
		c.GetTxn().Compare = append(c.GetTxn().Compare, &flotillav1.Compare{Subject: &flotillav1.Compare_RateLimit{RateLimit: onePerSecond(name)}})
	}
	return c
}

// allows applies a rate limit check or a transaction, and returns its decision.
func (s *shard) allows(atMS uint64, c *internalv1.Command) bool {
	s.t.Helper()
	r := s.entry(atMS, c)[0]
	require.NoError(s.t, r.Err)
	if txn, ok := r.Response.(*flotillav1.TxnResponse); ok {
		return txn.GetSucceeded()
	}
	encoded, _ := r.Response.(*internalv1.CallAnswer)
	decoded, err := machine.OpOf(&flotillav1.CheckRateLimitRequest{}).Answer(encoded)
	require.NoError(s.t, err)
	checked, _ := decoded.(*flotillav1.CheckRateLimitResponse)
	return checked.GetResult().GetAllowed()
}

func TestRateLimitDenialsAreNotStoredForRetries(t *testing.T) {
	t.Parallel()
	for _, command := range []func(id string) *internalv1.Command{
		func(id string) *internalv1.Command { return checkBucket(t, "a", id) },
		func(id string) *internalv1.Command { return guardedPut("k", id, "a") },
	} {
		s := newBucketShard(t)
		require.True(t, s.allows(0, command("first")))
		require.True(t, s.allows(0, command("first")), "a retry gets the stored response")
		require.False(t, s.allows(0, command("second")))
		require.Len(t, s.machine.KeptAnswers()[1], 1)
		require.True(t, s.allows(1000, command("second")))
	}
}

func TestRetryOfARateLimitedTransactionDoesNotRepeatItsFailureBranch(t *testing.T) {
	t.Parallel()
	send := &flotillav1.TxnOperation{}
	mvcc.Choose(send, &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{}}})
	takes := &flotillav1.TxnOperation{}
	mvcc.Choose(takes, &flotillav1.TxnRequest{Compare: guardedPut("k", "", "b").GetTxn().GetCompare()})
	for _, failure := range [][]*flotillav1.TxnOperation{putIn("denied", "v").GetSuccess(), {send}, {takes}} {
		s, c := newBucketShard(t), guardedPut("k", "id", "a")
		c.GetTxn().Failure = failure
		require.True(t, s.allows(0, checkBucket(t, "a", "")))
		require.False(t, s.allows(0, c))
		require.False(t, s.allows(1000, c))
	}
}

func TestRateLimitBucketsHaveTheirOwnQuota(t *testing.T) {
	t.Parallel()
	s := newBucketShard(t)
	limited := func(c *internalv1.Command) *internalv1.Command { return within(2, 4, c) }
	require.True(t, s.allows(0, limited(guardedPut("k", "", "a"))))
	requireQuota(t, tenancy.LimitRateLimitBuckets, s.entry(0, limited(guardedPut("k", "", "b", "c")))[0])
	require.True(t, s.allows(0, limited(guardedPut("l", "", "b"))), "the rejected transaction consumed no tokens")
	full := s.state(1)

	requireQuota(t, tenancy.LimitRateLimitBuckets, s.entry(0, limited(checkBucket(t, "c", "")))[0])
	require.True(t, s.allows(1000, limited(checkBucket(t, "a", ""))), "an existing bucket works at the limit")
	s.expire(1000, 10, 10)
	require.True(t, s.allows(1000, limited(checkBucket(t, "c", ""))), "a new bucket works in a full namespace")
	require.Equal(t, full, s.state(1))

	s.expire(2000, 10, 10)
	rows, _ := s.procedureRows(1)
	require.Zero(t, rows)
	require.Zero(t, timerRows(t, s))
}

// Older gateways pass unknown fields on to the log, so a command of an older feature level can contain a number comparison or a rate
// limit condition. Older replicas ignore those fields, so this version must ignore them too.
func TestNewTxnConditionsAreIgnoredAtOlderFeatureLevels(t *testing.T) {
	t.Parallel()
	for name, unknown := range map[string][]byte{
		"number":               protowire.AppendVarint(protowire.AppendTag(nil, 9, protowire.VarintType), 2),
		"rate limit":           protowire.AppendBytes(protowire.AppendTag(nil, 10, protowire.BytesType), nil),
		"malformed rate limit": protowire.AppendBytes(protowire.AppendTag(nil, 10, protowire.BytesType), []byte{0xff}),
	} {
		absent := &flotillav1.Compare{Subject: &flotillav1.Compare_Key{Key: []byte("k")}, Target: &flotillav1.Compare_Version{}}
		absent.ProtoReflect().SetUnknown(unknown)
		s, c := newShard(t), inTxn(put(1, 1, "k", "v", ""))
		c.GetTxn().Compare = []*flotillav1.Compare{absent}
		s.entry(0, raise(10))
		require.True(t, s.allows(0, c), name)
	}
}
