package determinism

import (
	"errors"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/work"
)

// generator writes a random log. It applies each entry at once, so that later requests can use real tokens, receipts and leases.
type generator struct {
	// clusterLevel is the feature level that commands may declare while the shard is still below it.
	clusterLevel uint32
	*rand.Rand
	t       *testing.T
	node    *node
	log     []entry
	covered map[string]int
	header  machine.Header
	// steady, if set, disables simulated clock jumps.
	steady bool
	// quarantineNext is the namespace to quarantine at the next entry.
	quarantineNext uint64

	namespaces []*namespace
	lastID     uint64
	requestIDs int
	retries    []command

	// The log is generated in phases. Each phase concentrates on one namespace (focus), one group of requests (feature) and a few
	// distinct names, because most bugs appear only after several related commands in a row.
	focus   *namespace
	feature []request
	names   int
	phases  int
}

// namespace holds the state that the simulated catalog and clients keep for a namespace.
type namespace struct {
	id, epoch, sleeps uint64
	// limited is set if the namespace has small quotas.
	limited bool
	// receipts holds the most recent receipts of each queue.
	receipts map[string][]string
}

// command pairs a log command with the client request that it was built from, if any.
type command struct {
	*internalv1.Command
	ns      *namespace
	request proto.Message
}

func newGenerator(t *testing.T, seed, stream uint64) *generator {
	t.Helper()
	g := &generator{
		Rand: rand.New(rand.NewPCG(seed, stream)), t: t, node: newNode(t), covered: map[string]int{},
		header: machine.Header{Proposer: 1, TimeMS: 1_800_000_000_000, ClockMS: 1000},
	}
	g.namespaces = []*namespace{g.newNamespace(), g.newNamespace(), g.newNamespace()}
	g.startPhase()
	return g
}

func (g *generator) newNamespace() *namespace {
	g.lastID++
	return &namespace{id: g.lastID, epoch: 1, receipts: map[string][]string{}}
}

func (g *generator) raise(level uint32) {
	require.NoError(g.t, g.commit(shardCommand(&internalv1.RaiseLevel{Level: level}))[0].Err)
}

// run adds phases of random log entries. Some phases include an administrative workflow, such as a move.
func (g *generator) run(phases int) {
	for range phases {
		g.startPhase()
		g.traffic(20)
		if g.oneIn(2) {
			pick(g, workflows...)(g, g.focus)
		}
		g.traffic(10)
	}
}

// runKeys adds phases that focus on puts and deletes. These commands are cheap to generate, and exercise the most caches.
func (g *generator) runKeys(phases int) {
	for range phases {
		g.startPhase()
		g.feature = features[0]
		g.traffic(30)
	}
}

func (g *generator) startPhase() {
	g.phases++
	g.focus, g.feature, g.names = pick(g, g.namespaces...), features[g.phases%len(features)], pick(g, 1, 1, 2)
	g.focus.limited = g.oneIn(5)
}

// finish records the final row hash in the last entry, and returns the log.
func (g *generator) finish() []entry {
	g.log[len(g.log)-1].Rows = g.node.rowHash()
	return g.log
}

// traffic adds random entries.
func (g *generator) traffic(entries int) {
	for range entries {
		g.tick()
		switch {
		case g.oneIn(6):
			g.expire(g.expiry())
		case g.oneIn(100):
			g.commit(g.commands(pick(g, 0, 150))...)
		default:
			g.commit(g.commands(1 + g.IntN(8))...)
		}
	}
}

func (g *generator) tick() {
	g.advance(time.Duration(pick(g, 0, 1, 20, 100, 600)) * time.Millisecond)
	switch {
	case g.steady:
	case g.oneIn(40):
		g.advance(time.Duration(pick(g, 5, 5, 30, 70, 400, 8000)) * time.Second)
	case g.oneIn(100): // a new leader, whose wall clock may be wrong
		g.header.Proposer = g.Uint64()
		g.header.TimeMS += uint64(pick(g, -200_000, -5000, 0, 200_000))
	}
}

func (g *generator) advance(d time.Duration) {
	g.header.TimeMS += uint64(d.Milliseconds())
	g.header.ClockMS += uint64(d.Milliseconds())
}

func (g *generator) commands(count int) (commands []command) {
	for len(commands) < count {
		ns, feature := g.focus, g.feature
		if g.oneIn(8) {
			ns, feature = pick(g, g.namespaces...), pick(g, features...)
		}
		switch {
		case g.oneIn(15):
			commands = append(commands, g.maintenance(ns))
		case g.oneIn(15) && len(g.retries) > 0:
			retry := pick(g, g.retries...)
			retry.Command = proto.CloneOf(retry.Command)
			retry.Epoch, retry.OnlyKept = pick(g, retry.GetEpoch(), retry.ns.epoch), g.oneIn(5)
			commands = append(commands, retry)
		default:
			c := client{g, ns, pick(g, "", "a", "a", "b", "b")}
			if next, err := c.send(pick(g, feature...)(c)); err == nil {
				commands = append(commands, next)
			}
		}
	}
	return commands
}

// maintenance returns a command that the cluster proposes by itself.
func (g *generator) maintenance(ns *namespace) command {
	switch g.IntN(9) {
	case 0, 1:
		return shardCommand(&internalv1.PurgeSlice{EventsMax: pick[uint32](g, 1, 10, 1000), AfterNamespaceId: rarely(g, 2, ns.id)})
	case 2:
		if g.node.replica.Level() >= machine.LevelTotals && g.IntN(2) == 0 {
			return shardCommand(&internalv1.CompactAged{
				BeforeMs: pick(g, 0, g.header.TimeMS-600_000, g.header.TimeMS), Namespaces: []*internalv1.OwnedNamespace{{NamespaceId: ns.id}},
			})
		}
		return shardCommand(&internalv1.CompactAged{BeforeMs: g.header.TimeMS - pick[uint64](g, 0, 3_600_000), NamespacesMax: pick[uint32](g, 1, 100)})
	case 3:
		number := uint64(2 + len(g.log)/50)
		return shardCommand(&internalv1.SetMark{Mark: &internalv1.Mark{Number: number, Token: 1}, Since: &internalv1.Mark{Number: number - 1, Token: 1}})
	case 4:
		return shardCommand(&internalv1.RowSlice{BytesMax: 1000})
	case 5:
		ns.sleeps += g.Uint64N(2)
		return ns.command(ns.epoch, &internalv1.MoveNamespace{Step: pick(g, stepSleep, stepWake), Sleep: ns.sleeps})
	default:
		return shardCommand(g.expiry())
	}
}

func (g *generator) expiry() *internalv1.ExpireLeases {
	req := &internalv1.ExpireLeases{LeasesMax: pick[uint32](g, 0, 1, 3, 1000, 1000), KeysMax: pick[uint32](g, 1, 10_000)}
	if now := g.header.ClockMS; g.oneIn(5) {
		req.Grace = &internalv1.LeaseGrace{RenewedBeforeMs: now - g.Uint64N(1000), DeadlineAfterMs: now - min(now, g.Uint64N(60_000))}
	}
	for _, ns := range g.namespaces {
		if g.oneIn(3) {
			req.Terms = append(req.Terms, &internalv1.NamespaceTerms{
				NamespaceId: ns.id, KeysMax: rarely[uint64](g, 4, 5), StoredBytesMax: rarely[uint64](g, 4, 2000), MessagesMax: rarely[uint64](g, 4, 5),
				Turns: g.Uint32N(5), Runs: g.Uint32N(3), LaterMs: 500, ApartMs: 100,
			})
		}
	}
	return req
}

// commit adds an entry to the log, and returns its results. It decodes the responses to client calls.
func (g *generator) commit(commands ...command) []machine.Result {
	if g.node.replica.Level() >= work.Level {
		g.header.Round = g.header.Sequence + 1
	}
	results := g.commitInRound(commands...)
	if last := len(results) - 1; last >= 0 && errors.Is(results[last].Err, machine.ErrDeferred) {
		g.commitInRound(commands[last]) // an entry that was already in flight
	}
	return results
}

// commitInRound appends and applies one log entry. Unlike the commit method, it does not advance the Round field of the entry header.
// This simulates an entry that was proposed before the previous entry's results were known.
func (g *generator) commitInRound(commands ...command) []machine.Result {
	g.header.Sequence++
	e := entry{Index: g.header.Sequence}
	e.Quarantine, g.quarantineNext = g.quarantineNext, 0
	if len(commands) > 0 { // Raft's own entries are empty
		e.Data = machine.AppendHeader(nil, g.header)
	}
	for _, c := range commands {
		e.Data = machine.AppendCommand(e.Data, encode(c.Command))
	}
	g.node.apply(e)
	results := g.node.results[e.Index]
	require.Len(g.t, results, len(commands))
	for i, c := range commands {
		e.Results = append(e.Results, summarize(results[i]))
		if results[i].Err != nil {
			continue
		}
		if response := as[*internalv1.CallAnswer](results[i].Response); response != nil {
			results[i].Response = must(opOf(c.request).Answer(response))
		}
		g.cover(c, results[i].Response)
		c.keepReceipts(results[i].Response)
	}
	e.History = g.node.replica.HistoryAt(e.Index)
	if g.oneIn(40) || hashEachEntry {
		e.Rows = g.node.rowHash()
	}
	g.log = append(g.log, e)
	return results
}

var hashEachEntry = os.Getenv("FLOTILLA_HASH_EACH_ENTRY") != ""

func (c command) keepReceipts(response proto.Message) {
	req, named := c.request.(interface{ GetQueue() string })
	received, ok := response.(interface{ GetMessages() []*flotillav1.Message })
	if named && ok {
		for _, m := range received.GetMessages() {
			c.ns.receipts[req.GetQueue()] = appendRecent(c.ns.receipts[req.GetQueue()], m.GetReceipt(), 4)
		}
	}
}

func (ns *namespace) command(epoch uint64, operation proto.Message) command {
	c := shardCommand(operation)
	c.ns, c.NamespaceId, c.Epoch = ns, ns.id, epoch
	return c
}

func shardCommand(operation proto.Message) command {
	return command{Command: machine.CommandOf(operation, nil)}
}

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

// pick returns one of the values, or the zero value if there are none.
func pick[T any](g interface{ IntN(int) int }, values ...T) (value T) {
	if len(values) > 0 {
		value = values[g.IntN(len(values))]
	}
	return value
}

// rarely returns the value with a probability of 1/n, and the zero value otherwise.
func rarely[T any](g interface{ IntN(int) int }, n int, value T) (zero T) {
	if g.IntN(n) == 0 {
		return value
	}
	return zero
}

func repeat[T any](count int, next func() T) (values []T) {
	for range count {
		values = append(values, next())
	}
	return values
}

func appendRecent[T any](values []T, value T, most int) []T {
	return append(values[max(len(values)+1-most, 0):], value)
}
