package determinism

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/store/storetest"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const shardID = 2

// An entry holds a log entry and the outcome that every replica must reproduce. Its fields define the file format of a recorded log.
type entry struct {
	Index uint64
	Data  []byte
	// Quarantine is the namespace that is quarantined at this entry, or 0.
	Quarantine uint64
	Results    []string
	History    uint64
	// Rows is the hash of all rows in the replica's store. It is recorded for only some log entries.
	Rows string
}

// node is a replica with its own store, on an in-memory disk.
type node struct {
	t       *testing.T
	disk    *storetest.Disk
	store   *store.Store
	shard   *store.Shard
	replica *replica.Replica
	hub     *watch.Hub
	// results holds the results of the most recently applied batch of entries, by log index.
	results map[uint64][]machine.Result
}

func newNode(t *testing.T) *node {
	t.Helper()
	n := &node{t: t, results: map[uint64][]machine.Result{}}
	n.open(storetest.NewDisk())
	t.Cleanup(func() { require.NoError(t, n.store.Close()) })
	return n
}

func (n *node) Applied(h machine.Header, results []machine.Result) {
	n.results[h.Sequence] = slices.Clone(results)
}
func (*node) Signaled([]machine.Signal) {}
func (*node) Halted(error)              {} // Update returns the same error
func (n *node) Unsent(err error)        { require.NoError(n.t, err) }

// open closes the current store, if any, and opens a new store on the disk. This empties all caches.
func (n *node) open(disk *storetest.Disk) {
	if n.store != nil {
		require.NoError(n.t, n.store.Close())
	}
	cfg := disk.Config()
	cfg.MemTableBytes = 2 << 20
	opened, err := store.Open(cfg)
	require.NoError(n.t, err)
	n.disk, n.store, n.shard = disk, opened, opened.Shard(shardID)
	n.restart()
}

// restart replaces the replica and its state machine, but keeps the store open.
func (n *node) restart() {
	accounts := &watch.Accounts{}
	hub := watch.NewHub(watch.Config{}, accounts, watch.NewMetrics(prometheus.NewRegistry(), accounts),
		func(id tenancy.NamespaceID, read func(mvcc.Reader, mvcc.State) error) error {
			return read(nil, machine.NewState(id))
		})
	n.hub = hub
	n.replica = replica.New(n.shard, replica.NewClock(1, replica.SystemMonotonic()), n, hub)
	_, err := n.replica.Open(nil)
	require.NoError(n.t, err)
}

// watch starts a watch on every namespace, so that the replica also runs the code that records watch events. The events are never read.
func (n *node) watch(lastNamespace uint64) {
	stream := watch.NewStream(watch.StreamConfig{})
	n.t.Cleanup(stream.Close)
	for id := range tenancy.NamespaceID(lastNamespace) {
		owner := watch.Owner{Namespace: id + 1, WatchesMax: math.MaxInt, StreamsMax: 1}
		require.NoError(n.t, stream.Create(n.hub, owner, watch.Spec{Start: []byte{0}, PrevKV: true}))
	}
}

func (n *node) snapshot() []byte {
	prepared, err := n.replica.PrepareSnapshot()
	require.NoError(n.t, err)
	var stream bytes.Buffer
	require.NoError(n.t, n.replica.SaveSnapshot(prepared, &stream, nil))
	return stream.Bytes()
}

func (n *node) restore(snapshot []byte) {
	require.NoError(n.t, n.replica.RecoverFromSnapshot(bytes.NewReader(snapshot), nil))
}

// apply passes entries to the replica in one batch.
func (n *node) apply(entries ...entry) {
	clear(n.results)
	var batch []statemachine.Entry
	var failed []*internalv1.FailedEntry
	for _, e := range entries {
		batch = append(batch, statemachine.Entry{Index: e.Index, Cmd: bytes.Clone(e.Data)})
		if e.Quarantine != 0 {
			failed = append(failed, &internalv1.FailedEntry{Index: e.Index, Hash: xxhash.Sum64(e.Data), NamespaceId: e.Quarantine, Operation: "Put"})
		}
	}
	if failed != nil {
		require.NoError(n.t, n.replica.SetQuarantineRecord(&internalv1.QuarantineRecord{Entries: failed}))
	}
	_, err := n.replica.Update(batch)
	if halt, ok := errors.AsType[*shards.ApplyError](err); ok {
		n.t.Fatalf("%v\n%s\n%s", err, describe(entries[halt.Index-entries[0].Index], math.MaxInt), halt.Stack)
	}
	require.NoError(n.t, err)
}

// replay applies the log and compares the outcomes with the recorded ones. Before each batch it calls the given callback (prepare), which
// returns the batch's maximum size.
func (n *node) replay(log []entry, prepare func() int) {
	for int(n.replica.AppliedIndex()) < len(log) {
		size := prepare()
		batch := log[n.replica.AppliedIndex():]
		batch = batch[:min(size, len(batch))]
		if i := slices.IndexFunc(batch, func(e entry) bool { return e.Rows != "" }); i >= 0 {
			batch = batch[:i+1]
		}
		n.apply(batch...)
		for _, e := range batch {
			n.compare(e)
		}
	}
}

func (n *node) compare(e entry) {
	results := n.results[e.Index]
	require.Len(n.t, results, len(e.Results), "entry %d", e.Index)
	for i, result := range results {
		if got := summarize(result); got != e.Results[i] {
			n.t.Fatalf("the result of command %d differs\nwant %s\ngot  %s: %.500s\n%s", i, e.Results[i], got, fmt.Sprint(result), describe(e, i))
		}
	}
	if n.replica.HistoryAt(e.Index) != e.History {
		n.t.Fatalf("the history hash differs after %s", describe(e, len(results)))
	}
	if e.Rows != "" && n.rowHash() != e.Rows {
		n.t.Fatalf("the rows differ (FLOTILLA_HASH_EACH_ENTRY=1 finds the first such entry of a generated log) after %s", describe(e, len(results)))
	}
}

func (n *node) rowHash() string { return must(n.shard.Hash()).String() }

// keys lists the keys in a range of a shard-wide table.
func (n *node) keys(table machine.Table, start, end []byte) (keys [][]byte) {
	view := n.shard.NewView()
	it := view.Rows(table, 0, start, end)
	for it.Next() {
		keys = append(keys, bytes.Clone(it.Key()))
	}
	require.NoError(n.t, errors.Join(it.Close(), view.Close()))
	return keys
}

// summarize returns the comparable form of a result. It omits the wording of errors, which may change between releases.
func summarize(result machine.Result) string {
	if result.Err != nil {
		rejected, _ := refusal.Of(result.Err)
		return fmt.Sprint(rejected.Reason, rejected.Metadata)
	}
	// Ignore the More field. It only makes the leader propose another expiry command, and is never stored. A replica may set it even
	// though no timer is due, because it only caches a lower bound for the next due time.
	if expired := as[*internalv1.ExpireLeasesResponse](result.Response); expired != nil {
		expired = proto.CloneOf(expired)
		expired.More, result.Response = false, expired
	}
	return fmt.Sprintf("response %08x", uint32(xxhash.Sum64(encode(result.Response))))
}

// describe formats an entry for a failure message, with the commands up to the given position.
func describe(e entry, upTo int) string {
	header, rest, _ := machine.DecodeHeader(e.Data)
	lines := []string{fmt.Sprintf("entry %d %+v", e.Index, header)}
	for i := 0; len(rest) > 0 && i <= upTo; i++ {
		raw, size := protowire.ConsumeBytes(rest)
		var c internalv1.Command
		if size < 0 || proto.Unmarshal(raw, &c) != nil {
			break
		}
		lines, rest = append(lines, fmt.Sprintf("%3d: %.400s", i, c.String())), rest[size:]
		for _, op := range machine.Ops() {
			req := op.Request()
			if must(op.Call(req)).GetOperation() == c.GetCall().GetOperation() && proto.Unmarshal(c.GetCall().GetRequest(), req) == nil {
				lines = append(lines, fmt.Sprintf("     %s %.400s", nameOf(req), fmt.Sprint(req)))
			}
		}
	}
	return strings.Join(lines, "\n")
}

func encode(m proto.Message) []byte {
	return must(proto.MarshalOptions{Deterministic: true}.Marshal(m))
}

func nameOf(m proto.Message) string { return string(proto.MessageName(m).Name()) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// as returns a message as type M, or nil if it has another type.
func as[M proto.Message](m proto.Message) M {
	typed, _ := m.(M)
	return typed
}
