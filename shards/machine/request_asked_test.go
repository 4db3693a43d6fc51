package machine_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// compared sets a command's Compared flag. The machine then stores a hash of the request, and rejects a different request that
// reuses the request ID.
func compared(c *internalv1.Command) *internalv1.Command {
	c.Compared = true
	return c
}

func mutation(operation any) *internalv1.Command {
	c := compared(&internalv1.Command{NamespaceId: 1, Epoch: 1, KeysMax: 1000})
	switch op := operation.(type) {
	case *flotillav1.PutRequest:
		op.RequestId, c.Operation = "id", &internalv1.Command_Put{Put: op}
	case *flotillav1.DeleteRequest:
		op.RequestId, c.Operation = "id", &internalv1.Command_Delete{Delete: op}
	case *flotillav1.TxnRequest:
		op.RequestId, c.Operation = "id", &internalv1.Command_Txn{Txn: op}
	case *flotillav1.CompactRequest:
		op.RequestId, c.Operation = "id", &internalv1.Command_Compact{Compact: op}
	case *internalv1.GrantLease:
		op.Request.RequestId, c.Operation = "id", &internalv1.Command_GrantLease{GrantLease: op}
	case *flotillav1.RevokeLeaseRequest:
		op.RequestId, c.Operation = "id", &internalv1.Command_RevokeLease{RevokeLease: op}
	}
	return c
}

// granting returns a command that grants a lease. It takes the TTL in seconds, the lease ID that the caller chose, and the ID
// that the gateway chose.
func granting(seconds, own, chosen int64) *internalv1.Command {
	c := grant(1, own, time.Duration(seconds)*time.Second).GetGrantLease()
	c.Id = chosen
	return mutation(c)
}

func putIn(key, value string) *flotillav1.TxnRequest {
	return &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_Put{
		Put: &flotillav1.PutRequest{Key: []byte(key), Value: []byte(value)},
	}}}}
}

// This test sends each kind of request, and then reuses its request ID. An identical retry must get the original response, and a
// different request must be rejected.
func TestRequestIDCannotBeReusedForADifferentRequest(t *testing.T) {
	t.Parallel()
	bytesOf := func(text string) []byte { return []byte(text) }
	deletion := func(key string) *flotillav1.DeleteRequest {
		return &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: bytesOf(key)}}
	}

	again := mutation(&flotillav1.PutRequest{Key: bytesOf("a"), Value: bytesOf("1")})
	again.KeysMax, again.StoredBytesMax = 2000, 1<<30 // the tenant's quotas have changed in between
	for name, c := range map[string]struct {
		first, again *internalv1.Command
		others       []*internalv1.Command
	}{
		"put": {
			first: mutation(&flotillav1.PutRequest{Key: bytesOf("a"), Value: bytesOf("1")}), again: again,
			others: []*internalv1.Command{
				mutation(&flotillav1.PutRequest{Key: bytesOf("b"), Value: bytesOf("1")}),
				mutation(&flotillav1.PutRequest{Key: bytesOf("a"), Value: bytesOf("2")}),
				mutation(&flotillav1.PutRequest{Key: bytesOf("a"), Value: bytesOf("1"), PrevKv: true}),
				mutation(deletion("a")),
				mutation(putIn("a", "1")),
			},
		},
		"delete": {first: mutation(deletion("a")), others: []*internalv1.Command{mutation(deletion("b"))}},
		"transaction": {
			first: mutation(putIn("a", "1")), others: []*internalv1.Command{mutation(putIn("a", "2")), mutation(&flotillav1.TxnRequest{})},
		},
		"compaction": {
			first:  mutation(&flotillav1.CompactRequest{Revision: 2}),
			others: []*internalv1.Command{mutation(&flotillav1.CompactRequest{Revision: 3})},
		},
		"lease": {
			first: granting(60, 0, 8), again: granting(60, 0, 9),
			others: []*internalv1.Command{granting(61, 0, 8), granting(60, 8, 0)},
		},
		"lease with an id": {
			first: granting(60, 8, 0), others: []*internalv1.Command{granting(60, 9, 0), granting(60, 0, 8)},
		},
		"revocation": {
			first:  mutation(&flotillav1.RevokeLeaseRequest{Id: 7}),
			others: []*internalv1.Command{mutation(&flotillav1.RevokeLeaseRequest{Id: 6})},
		},
	} {
		for _, restarts := range []bool{false, true} {
			s := newShard(t)
			s.entry(0, put(1, 1, "a", "0", ""), put(1, 1, "a", "0", ""), grant(1, 7, time.Minute), grant(1, 6, time.Minute))
			if c.again == nil {
				c.again = c.first
			}
			results := s.entry(1, append([]*internalv1.Command{c.first, c.again}, c.others...)...)
			want := results[0]
			require.NoError(t, want.Err, name)
			for _, when := range []string{"in the same entry", "later"} {
				require.NoError(t, results[1].Err, "%s, %s", name, when)
				require.True(t, proto.Equal(want.Response, results[1].Response), "%s, %s: %v", name, when, results[1].Response)
				for i, r := range results[2:] {
					require.ErrorAs(t, r.Err, new(*machine.RequestIDReusedError), "%s, %s: %v", name, when, c.others[i])
					require.True(t, mvcc.IsRefusal(r.Err))
				}
				if restarts {
					s.load()
				}
				results = s.entry(2, append([]*internalv1.Command{c.first, c.again}, c.others...)...)
			}
		}
	}
}

// A reused request ID is detected only if both commands have the Compared flag, which a gateway may omit during an upgrade. If
// either command lacks the flag, the second counts as a retry and gets the stored response.
func TestResponseStoredWithoutARequestHashIsReplayedForTheSameRequestID(t *testing.T) {
	t.Parallel()
	for name, ask := range map[string][2]bool{"kept before": {false, true}, "asked before": {true, false}, "both": {false, false}} {
		s := newShard(t)
		first, other := put(1, 1, "a", "1", "id"), put(1, 1, "b", "2", "id")
		first.Compared, other.Compared = ask[0], ask[1]
		s.entry(0, first)
		s.load()
		require.EqualValues(t, 2, revision(t, s.entry(1, other)[0]), name)
		require.Equal(t, "revision 2: a@0", s.keys(1), name)

		view := s.rows.NewView()
		row, ok, err := view.Row(machine.TableRequests, 0, []byte{0, 0, 0, 0, 0, 0, 0, 1})
		require.NoError(t, err)
		require.True(t, ok)
		var kept internalv1.RequestAnswers
		require.NoError(t, proto.Unmarshal(row, &kept))
		require.NoError(t, view.Close())
		require.Equal(t, ask[0], kept.GetAnswers()[0].GetRequest() != 0, "%s: the stored format must remain readable by older versions", name)
	}
}

// If a caller is restricted to some key prefixes, it gets the stored response of a lease operation only if the original caller had the
// same prefixes. The machine cannot recheck access to the lease's keys instead, because those keys may have been deleted.
func TestRetryOfALeaseOperationRequiresTheSamePermissions(t *testing.T) {
	t.Parallel()
	for name, operation := range map[string]func() *internalv1.Command{
		"revoke": func() *internalv1.Command { return mutation(&flotillav1.RevokeLeaseRequest{Id: 7}) },
		"attach": func() *internalv1.Command { return mutation(&flotillav1.PutRequest{Key: []byte("a/2"), Lease: 7}) },
	} {
		for _, c := range []struct {
			first, again []string
			refused      bool
		}{
			{first: []string{"a/"}, again: []string{"a/"}},
			{first: []string{"a/"}, again: nil},
			{first: nil, again: nil},
			{first: []string{"a/"}, again: []string{"b/"}, refused: true},
			{first: []string{"a/"}, again: []string{}, refused: true},
			{first: nil, again: []string{"b/"}, refused: true},
		} {
			by := func(prefixes []string) *internalv1.Command {
				if prefixes == nil {
					return operation()
				}
				return writing(operation(), prefixes...)
			}
			s := newShard(t)
			s.entry(0, grant(1, 7, time.Minute), putOn(1, 7, "a/1"))
			first := s.entry(1, by(c.first))[0]
			require.NoError(t, first.Err)
			s.load()
			again := s.entry(2, by(c.again))[0]
			if c.refused {
				require.ErrorAs(t, again.Err, new(*machine.RequestIDReusedError), "%s: %v", name, c)
				continue
			}
			require.NoError(t, again.Err, "%s: %v", name, c)
			require.True(t, proto.Equal(first.Response, again.Response))
		}
	}
}

// The expected values for key 0 come from CPython's hash of bytes, which is also SipHash-1-3 (PYTHONHASHSEED=0). The others come
// from the same algorithm with a different key.
func TestKeyedHash(t *testing.T) {
	t.Parallel()
	const key = 0x0706050403020100
	for text, want := range map[string][2]uint64{
		"":                       {0xd1fba762150c532c, 0xf46d3bfe2ea281dc},
		"a":                      {0x407448d2b89b1813, 0x3fb4dc0da52d727d},
		"abcdefg":                {0x6db12aae9070f506, 0xefd80832da2ff03c},
		"abcdefgh":               {0x3f7b849c0b8e35ea, 0x802d0b2ad580d7ed},
		"what a caller has sent": {0xd550dce2ccb5f87b, 0xf022f6706f3c767d},
	} {
		require.Equal(t, want, [2]uint64{machine.KeyedHash(0, []byte(text)), machine.KeyedHash(key, []byte(text))}, text)
	}
}

func BenchmarkKeyedHash(b *testing.B) {
	for _, size := range []int{50, 200, 1000, 100_000} {
		b.Run(fmt.Sprint("bytes=", size), func(b *testing.B) {
			text := make([]byte, size)
			b.SetBytes(int64(size))
			for b.Loop() {
				machine.KeyedHash(1, text)
			}
		})
	}
}

// A node may fill in fields of a request before it proposes the request, and their values can differ on a retry. Those fields
// must be ignored when a retry is compared with the original request.
func TestRetryComparisonIgnoresServerSetFields(t *testing.T) {
	t.Parallel()
	filled := func(said, value string) *internalv1.Command {
		c := mutation(&flotillav1.PutRequest{Key: []byte("a"), Value: []byte(value)})
		c.Asked = []byte(said)
		return c
	}

	late := func(c *internalv1.Command) *internalv1.Command {
		c.OnlyKept = true
		return c
	}
	s := newShard(t)
	results := s.entry(0, late(filled("this", "0")), filled("this", "1"), filled("this", "2"), filled("that", "1"), late(filled("this", "3")))
	require.ErrorContains(t, results[0].Err, "does not belong to an applied request")
	require.True(t, mvcc.IsRefusal(results[0].Err))
	require.NoError(t, results[1].Err)
	require.ErrorAs(t, results[3].Err, new(*machine.RequestIDReusedError))

	for _, again := range []machine.Result{results[2], results[4]} {
		require.NoError(t, again.Err)
		require.True(t, proto.Equal(results[1].Response, again.Response))
	}
	encoded, err := proto.Marshal(filled("this", "1"))
	require.NoError(t, err)
	require.EqualValues(t, 6, machine.LevelOf(encoded), "older replicas would compare the request")
}
