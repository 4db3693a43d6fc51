package machine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// A lease grant, a lease revocation or a compaction with a stale fencing token must be rejected. However, the token is ignored in a
// command from an older gateway, because older replicas ignore it too, and all replicas must agree.
func TestStaleFenceRejectsLeaseOperationsAndCompactions(t *testing.T) {
	t.Parallel()
	for name, mutation := range map[string]func(*flotillav1.Fence) *internalv1.Command{
		"grant": func(f *flotillav1.Fence) *internalv1.Command {
			c := grant(1, 9, time.Hour)
			c.GetGrantLease().GetRequest().Fence = f
			return c
		},
		"revoke": func(f *flotillav1.Fence) *internalv1.Command {
			c := revoke(1, 8)
			c.GetRevokeLease().Fence = f
			return c
		},
		"compact": func(f *flotillav1.Fence) *internalv1.Command {
			return &internalv1.Command{NamespaceId: 1, Epoch: 1, Operation: &internalv1.Command_Compact{
				Compact: &flotillav1.CompactRequest{Revision: 2, Fence: f},
			}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run := func(stale bool, level uint32) error {
				s := newShard(t)
				s.entry(0, grant(1, 7, time.Hour), grant(1, 8, time.Hour), putOn(1, 8, "k"))
				fence := &flotillav1.Fence{Lock: "a", Token: tokenOf(t, s.entry(1, lockOn(t, 1, 7, "a", ""))[0])}
				if stale {
					s.entry(2, unlock(t, 1, "a", fence.GetToken()))
				}
				c := mutation(fence)
				c.Level = level
				before := s.keys(1)
				err := s.entry(3, c)[0].Err
				if err != nil {
					require.Equal(t, before, s.keys(1))
				}
				return err
			}
			require.NoError(t, run(false, 4))
			require.ErrorIs(t, run(true, 4), mvcc.ErrFencingTokenStale)
			require.NoError(t, run(true, 0), "the fence is ignored if an older node forwarded it without setting the level")
		})
	}
}

// TestEveryWriteOperationChecksItsFencingToken iterates over the table of operations, so that any new write operation must support a
// fencing token too.
func TestEveryWriteOperationChecksItsFencingToken(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	for _, op := range machine.Ops() {
		if op.Reads() {
			continue
		}
		request := op.Request().ProtoReflect()
		name := request.Descriptor().Name()
		field := request.Descriptor().Fields().ByName("fence")
		require.NotNil(t, field, "%s has no `fence`", name)
		request.Set(field, request.NewField(field))
		require.ErrorIs(t, s.entry(1, callOf(t, 1, request.Interface()))[0].Err, mvcc.ErrFencingTokenStale, name)
	}
}
