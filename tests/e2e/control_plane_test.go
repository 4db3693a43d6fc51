package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// plane is an authenticated etcd client for one namespace. It stands in for a Kubernetes control plane.
type plane struct {
	t *testing.T
	pb.KVClient
	pb.LeaseClient
	pb.WatchClient
	ctx context.Context //nolint:containedctx // it has the caller's token
}

// planeOf logs in on the first node (home), and returns a client that uses the resulting token on the second node. The two may be the
// same node.
func planeOf(t *testing.T, home, node *process.Process, user, key string) *plane {
	t.Helper()
	login, err := pb.NewAuthClient(dialEtcd(t, home.Info.EtcdURL)).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: user, Password: key})
	require.NoError(t, err)
	conn := dialEtcd(t, node.Info.EtcdURL)
	return &plane{t, pb.NewKVClient(conn), pb.NewLeaseClient(conn), pb.NewWatchClient(conn), withToken(t.Context(), "token", login.GetToken())}
}

func (p *plane) put(key, value string, lease int64) (revision int64) {
	p.t.Helper()
	written, err := p.Put(p.ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease})
	require.NoError(p.t, err)
	return written.GetHeader().GetRevision()
}

func (p *plane) grant() int64 {
	p.t.Helper()
	lease, err := p.LeaseGrant(p.ctx, &pb.LeaseGrantRequest{TTL: 3600})
	require.NoError(p.t, err)
	return lease.GetID()
}

// values returns all keys and values, and requires that each was written after the given revision.
func (p *plane) values(after int64) map[string]string {
	p.t.Helper()
	all, err := p.Range(p.ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	require.NoError(p.t, err)
	values := make(map[string]string)
	for _, kv := range all.GetKvs() {
		require.Greater(p.t, kv.GetModRevision(), after, "%s", kv.GetKey())
		values[string(kv.GetKey())] = string(kv.GetValue())
	}
	return values
}

// watch watches all keys, and returns a function that receives the next response.
func (p *plane) watch(from int64) (next func() (*pb.WatchResponse, error)) {
	p.t.Helper()
	stream, err := p.Watch(p.ctx)
	require.NoError(p.t, err)
	require.NoError(p.t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: from},
	}}))
	created, err := stream.Recv()
	require.NoError(p.t, err)
	require.True(p.t, created.GetCreated())
	return stream.Recv
}

// operate runs an operator command against a dev node, and returns its combined output.
func operate(t *testing.T, node *process.Process, code int, args string) string {
	t.Helper()
	result := node.Home.Run(t, append(strings.Fields(args), "--data-dir", node.DataDir)...)
	require.Equal(t, code, result.Code, "%s: %s", args, result.Stderr)
	return result.Stdout + result.Stderr
}

// TestNamespaceIsRewoundToAnEarlierState rewinds a namespace in place, from its history and from a backup.
func TestNamespaceIsRewoundToAnEarlierState(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		p := planeOf(t, dev, dev, "dev/default", dev.Info.APIKey)
		p.put("same", "first", 0)
		p.put("changed", "first", 0)
		operate(t, dev, done, "backup create dev/default backups")
		between := time.Now().UTC().Format(time.RFC3339Nano)
		good := p.put("deleted", "good", 0)
		p.put("changed", "bad", 0)
		_, err := p.DeleteRange(p.ctx, &pb.DeleteRangeRequest{Key: []byte("deleted")})
		require.NoError(t, err)
		last := p.put("new", "bad", 0)
		next := p.watch(last + 1)

		operate(t, dev, done, fmt.Sprint("backup rewind dev/default --revision ", good))
		require.Equal(t, map[string]string{"same": "first", "changed": "first", "deleted": "good"}, p.values(last))
		_, err = next()
		require.Equal(t, codes.Unavailable, status.Code(err), "the watch must fail with a retryable error: %v", err)
		resumed, err := p.watch(last + 1)()
		require.NoError(t, err)
		require.Greater(t, resumed.GetCompactRevision(), last, "the resumed watch must report a compaction")

		lease := p.grant()
		last = p.put("event", "bad", lease)
		require.Contains(t, operate(t, dev, failed, "backup rewind dev/default --at "+between), "no history for")
		require.Contains(t, operate(t, dev, failed, "backup rewind dev/default backups --at "+between), "--or-earlier")
		require.Contains(t, p.values(0), "event")
		operate(t, dev, done, "backup rewind dev/default backups --or-earlier --at "+between)
		require.Equal(t, map[string]string{"same": "first", "changed": "first"}, p.values(last))
		p.put("event", "on a lease that the backup does not have", lease)
	})
}

// TestSleepingNamespaceIsWokenByReadsButNotByBackups checks that a read or a watch wakes a sleeping namespace, but backups, `namespace
// list` and metrics scrapes do not.
func TestSleepingNamespaceIsWokenByReadsButNotByBackups(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		p := planeOf(t, dev, dev, "dev/default", dev.Info.APIKey)
		asleep := func() bool { return strings.Contains(operate(t, dev, done, "namespace list --tenant dev"), "asleep") }
		last := p.put("key", "value", p.grant())
		operate(t, dev, done, "namespace sleep dev/default")
		operate(t, dev, done, "backup create dev backups")
		operate(t, dev, done, "backup fork dev/default dev/copy")
		require.Equal(t, map[string]string{"key": "value"}, planeOf(t, dev, dev, "dev/copy", dev.Info.APIKey).values(0))
		require.Contains(t, curlOf(dev).get(t, "/v1/metrics").ok(t).body, `ns="copy"`)
		require.True(t, asleep())
		require.Equal(t, map[string]string{"key": "value"}, p.values(0))
		require.False(t, asleep())

		next := p.watch(last + 1)
		operate(t, dev, done, "namespace sleep dev/default")
		require.Eventually(t, func() bool { return !asleep() }, time.Minute, 20*time.Millisecond, "the watch wakes it")
		p.put("key", "later", 0)
		changed, err := next()
		require.NoError(t, err)
		require.Len(t, changed.GetEvents(), 1)
	})
}

func adminOf(t *testing.T, node *process.Process, more ...connect.Interceptor) adminClient {
	t.Helper()
	token, err := os.ReadFile(cmp.Or(node.Info.OperatorFile, filepath.Join(node.DataDir, "operator.token")))
	require.NoError(t, err)
	options := connect.WithInterceptors(append(more, process.Bearer(strings.TrimSpace(string(token))))...)
	return adminClient{
		adminv1connect.NewAdminServiceClient(http.DefaultClient, node.Info.OpsURL, options),
		adminv1connect.NewClusterBackupServiceClient(http.DefaultClient, node.Info.OpsURL, options),
	}
}

// adminClient implements backup.MovingCluster.
type adminClient struct {
	adminv1connect.AdminServiceClient
	adminv1connect.ClusterBackupServiceClient
}

// diesAfter returns an interceptor that simulates a client crash. It drops the response to the first call that contains the given text,
// and fails all later calls.
func diesAfter(text string) connect.UnaryInterceptorFunc {
	dead := false
	return func(next connect.UnaryFunc) connect.UnaryFunc {
		return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
			if !dead {
				answer, err := next(ctx, req)
				if dead = strings.Contains(fmt.Sprint(req.Spec().Procedure, req.Any()), text); !dead {
					return answer, err
				}
			}
			return nil, connect.NewError(connect.CodeAborted, errors.New("the command has died"))
		}
	}
}

// TestNamespaceCanBeMovedBetweenClusters moves a namespace to another cluster and back, during writes. The test simulates a crash of the
// move command after each step.
func TestNamespaceCanBeMovedBetweenClusters(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		nodes, ctx := [2]*process.Process{process.Dev(t), process.Dev(t)}, t.Context()
		key := regexp.MustCompile(`flk_\w+`).FindString(operate(t, nodes[0], done, "tenant create acme"))
		planes := [2]*plane{planeOf(t, nodes[0], nodes[0], "acme/default", key), planeOf(t, nodes[0], nodes[1], "acme/default", key)}
		lease := planes[0].grant()
		first := planes[0].put("leased", "value", lease)
		moveOf := func(from int, more ...connect.Interceptor) *backup.Move {
			return &backup.Move{Tenant: "acme", Namespace: "default", From: adminOf(t, nodes[from], more...), To: adminOf(t, nodes[1-from], more...)}
		}
		require.Error(t, moveOf(0, diesAfter("/BeginTenantRestore")).Prepare(ctx))
		require.NoError(t, moveOf(0).Prepare(ctx))
		// write imitates a clientv3 client that has the endpoints of both clusters.
		write := func(key string) (revision int64, err error) {
			for at := 0; ; at = 1 - at {
				written, err := planes[at].Put(planes[at].ctx, &pb.PutRequest{Key: []byte(key)})
				waited := errors.Is(err, rpctypes.ErrGRPCLeaderChanged) // the write timed out during the pause, and was not applied
				if status.Code(err) != codes.Canceled && !waited || ctx.Err() != nil {
					return written.GetHeader().GetRevision(), err
				}
			}
		}
		servedBy := func(at int) {
			t.Helper()
			require.Equal(t, "value", planes[at].values(0)["leased"])
			_, err := planes[1-at].Put(planes[1-at].ctx, &pb.PutRequest{Key: []byte("never")})
			require.Equal(t, codes.Canceled, status.Code(err))
			require.ErrorContains(t, err, "the namespace is served by")
			list, err := planes[1-at].RangeStream(planes[1-at].ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z")})
			require.NoError(t, err)
			_, err = list.Recv()
			require.Equal(t, codes.Unimplemented, status.Code(err), "kube-apiserver then lists in pages")
		}
		var writer sync.WaitGroup
		var writeErr error
		stop, acknowledged := make(chan struct{}), []int64(nil)
		writer.Go(func() {
			for writeErr == nil {
				select {
				case <-stop:
					return
				case <-time.After(5 * time.Millisecond):
				}
				var revision int64
				if revision, writeErr = write("count"); writeErr == nil {
					acknowledged = append(acknowledged, revision)
				}
			}
		})

		at := 0
		for _, step := range []string{"SEND_STEP_BEGIN", "SEND_STEP_PAUSE", "SEND_STEP_COMMIT", "RECEIVE_STEP_OPEN", "SEND_STEP_END"} {
			_, err := moveOf(at, diesAfter(step)).Run(ctx)
			require.ErrorContains(t, err, "the command has died", step)
			if step == "SEND_STEP_COMMIT" {
				require.Contains(t, operate(t, nodes[at], failed, "namespace delete --tenant acme default --yes"), "is not finished", "it is the only copy")
				require.Contains(t, operate(t, nodes[at], failed, "tenant delete acme --yes"), "is not finished")
				operate(t, nodes[at], done, "namespace move acme/default --undo --force")
				servedBy(at)
				_, err = moveOf(at, diesAfter(step)).Run(ctx)
				require.ErrorContains(t, err, "the command has died")
			}
			if err := moveOf(at).Undo(ctx, false); step == "RECEIVE_STEP_OPEN" || step == "SEND_STEP_END" {
				require.Error(t, err, "the other cluster serves it")
			} else {
				require.NoError(t, err, step)
				servedBy(at)
				_, err = moveOf(at, diesAfter(step)).Run(ctx)
				require.ErrorContains(t, err, "the command has died", step)
			}
			_, err = moveOf(at).Run(ctx)
			require.NoError(t, err, step)
			require.ErrorContains(t, moveOf(at).Prepare(ctx), "has already been handed over")
			at = 1 - at
			servedBy(at)
		}
		next := planes[at].watch(1 << 62)
		to := nodes[1-at]
		operate(t, nodes[at], done, fmt.Sprintf("namespace move acme/default --address west --to-ops-url %s --to-operator-token-file %s",
			to.Info.OpsURL, filepath.Join(to.DataDir, "operator.token")))
		_, err := next()
		require.Equal(t, codes.Unavailable, status.Code(err))
		require.ErrorContains(t, err, "served by west")
		require.Contains(t, operate(t, nodes[at], done, "namespace list --tenant acme"), "served by west")
		close(stop)
		writer.Wait()
		require.NoError(t, writeErr)

		p := planes[1-at]
		for i, revision := range acknowledged {
			require.Equal(t, first+1+int64(i), revision, "each write has the next revision")
		}
		last := p.put("last", "", lease)
		require.Equal(t, first+1+int64(len(acknowledged)), last)
		for next, seen := p.watch(first+1), first; seen < last; {
			changes, err := next()
			require.NoError(t, err)
			require.NotEmpty(t, changes.GetEvents())
			for _, e := range changes.GetEvents() {
				seen++
				require.Equal(t, seen, e.GetKv().GetModRevision(), "a watch from before all moves misses nothing")
			}
		}
	})
}

// keyless is a cluster whose tenants have no API keys, as is the case for etcd users without a role.
type keyless struct{ backup.MovingCluster }

func (keyless) ListAPIKeys(context.Context, *adminv1.ListAPIKeysRequest) (*adminv1.ListAPIKeysResponse, error) {
	return &adminv1.ListAPIKeysResponse{}, nil
}

// The destination cluster has an unrelated tenant with the same name. A namespace move compares API keys to verify that two tenants are
// the same. This tenant has no API keys, so the move must fail.
func TestCrossClusterMoveFailsIfASameNamedTenantCannotBeVerified(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		east, west, ctx := process.Dev(t), process.Dev(t), t.Context()
		for _, tenant := range []string{"acme", "taken"} {
			operate(t, east, done, "tenant create "+tenant)
			operate(t, east, done, "namespace create --tenant "+tenant+" prod")
		}
		operate(t, west, done, "tenant create taken")
		move := &backup.Move{Tenant: "taken", Namespace: "prod", From: keyless{adminOf(t, east)}, To: adminOf(t, west)}
		require.ErrorContains(t, move.Prepare(ctx), "--without-keys")
		move.Tenant = "acme"
		require.NoError(t, move.Prepare(ctx))
		_, err := move.Run(ctx)
		require.NoError(t, err)
	})
}
