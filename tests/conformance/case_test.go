package conformance

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/tests/process"
)

// testCase is a scenario that runs against both etcd and Flotilla. Each case has its own key prefix.
type testCase struct {
	name string
	run  func(t *testing.T, w *world)
	// differs explains an intended difference between etcd and Flotilla, with a quote from docs/migrate/etcd.md. The field is empty if
	// the responses must match.
	differs string
}

// group is a list of cases that share an etcd server and a namespace, and run sequentially.
type group struct {
	name  string
	cases []testCase
}

// world holds a test case's clients and recorded responses for one server, either etcd or Flotilla.
type world struct {
	transcript
	side side
	ctx  context.Context //nolint:containedctx // it lives as long as its test
	// client is the clientv3 client, and kv is a raw gRPC client on the same connection.
	client *clientv3.Client
	kv     pb.KVClient
}

func newWorld(t *testing.T, s side, client *clientv3.Client, prefix string) *world {
	t.Helper()
	w := &world{
		prefix: prefix, side: s, ctx: callContext(t), client: client,
		kv: pb.NewKVClient(client.ActiveConnection()),
	}
	w.begin(t)
	return w
}

// begin records the current revision. The transcript of responses shows later revisions relative to it.
func (w *world) begin(t *testing.T) {
	t.Helper()
	now, err := w.client.Get(w.ctx, "nothing")
	require.NoError(t, err)
	w.base = now.Header.GetRevision()
}

// key adds the case's prefix to a name.
func (w *world) key(name string) string { return w.prefix + name }

func (w *world) bytes(name string) []byte { return []byte(w.prefix + name) }

// put writes keys, given as key=value.
func (w *world) put(t *testing.T, pairs ...string) {
	t.Helper()
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		_, err := w.client.Put(w.ctx, w.key(key), value)
		require.NoError(t, err)
	}
}

// call runs an RPC and records its response.
func call[Q, A proto.Message](w *world, what string, rpc func(context.Context, Q) (A, error), request Q) A {
	response, err := rpc(w.ctx, request)
	w.answer(what, response, err)
	return response
}

// The following methods call the KV RPCs without call options.
func (w *world) rangeRPC(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return w.kv.Range(ctx, r)
}

func (w *world) putRPC(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	return w.kv.Put(ctx, r)
}

func (w *world) deleteRPC(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return w.kv.DeleteRange(ctx, r)
}

func (w *world) txnRPC(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return w.kv.Txn(ctx, r)
}

func (w *world) compactRPC(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	return w.kv.Compact(ctx, r)
}

// run runs a group of test cases against etcd and Flotilla, and compares the recorded responses.
func (g group) run(t *testing.T, node *process.Process) {
	t.Helper()
	t.Parallel()
	sides := []side{startEtcd(t), newNamespace(t, node, g.name)}
	clients := []*clientv3.Client{sides[0].connect(t), sides[1].connect(t)}
	for _, c := range g.cases {
		t.Run(c.name, func(t *testing.T) {
			var saw [2][]string
			for i, s := range sides {
				w := newWorld(t, s, clients[i], g.name+"/"+c.name+"/")
				c.run(t, w)
				saw[i] = w.lines
			}
			require.NotEmpty(t, saw[0], "the case recorded no responses")
			want, got := strings.Join(saw[0], "\n"), strings.Join(saw[1], "\n")
			if c.differs != "" {
				require.NotEqual(t, want, got, "this difference is gone: %s", c.differs)
				return
			}
			require.Equal(t, want, got, "etcd is expected, flotilla is actual")
		})
	}
}

// TestConformance runs every case against etcd and Flotilla, and compares the responses.
func TestConformance(t *testing.T) {
	t.Parallel()
	tool(t, "etcdctl") // build it now, because the build can exceed a case's timeout
	node := startFlotilla(t)
	for _, g := range []group{
		{"kv", kvCases()},
		{"range", rangeCases()},
		{"txn", txnCases()},
		{"lease", leaseCases()},
		{"watch", watchCases()},
		{"service", serviceCases()},
		{"library", libraryCases()},
		{"etcdctl", etcdctlCases()},
		{"kubernetes", kubernetesCases()},
	} {
		t.Run(g.name, func(t *testing.T) { g.run(t, node) })
	}
}
