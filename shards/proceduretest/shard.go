package proceduretest

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/store/storetest"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// All namespaces of a test binary share one store, because property tests create thousands of them.
//
//nolint:gochecknoglobals // see above
var (
	sharedStore = sync.OnceValues(func() (*store.Store, error) {
		config := storetest.NewDisk().Config()
		config.MemTableBytes = 4 << 20
		return store.Open(config)
	})
	lastShard atomic.Uint64
)

// Apply runs a command in the namespace.
func (n *Namespace) Apply(t T, c *internalv1.Command) machine.Result {
	n.begin(t)
	return n.entry(t, c)[0]
}

func (n *Namespace) must(t T, c *internalv1.Command) {
	require.NoError(t, n.Apply(t, c).Err)
}

// begin brings the shard to the test's feature level, and resets the fields that describe a call.
func (n *Namespace) begin(t T) {
	level := cmp.Or(n.OldLevel, machine.Level)
	raise := &internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: level}}}
	switch {
	case n.machine == nil:
		shared, err := sharedStore()
		require.NoError(t, err)
		n.shard, n.machine = shared.Shard(lastShard.Add(1)), machine.New()
		n.load(t)
		commands := []*internalv1.Command{raise}
		for lease := range int64(leases) {
			commands = append(commands, grant(lease+1))
		}
		n.entry(t, commands...)
	case level > n.machine.ShardLevel():
		n.entry(t, raise)
	case level < n.machine.ShardLevel():
		n.lowerLevel(t, level)
	}
	n.Signals, n.Woken, n.Reads, n.Writes, n.Cost = nil, 0, 0, 0, work.Cost{}
}

func (n *Namespace) load(t T) {
	n.view(t, func(rows machine.Stored) {
		_, err := n.machine.Load(rows)
		require.NoError(t, err)
	})
}

// lowerLevel edits the shard's state, because no command lowers a level.
func (n *Namespace) lowerLevel(t T, level uint32) {
	n.write(t, func(b machine.Batch) error {
		var state internalv1.ShardState
		row, _, err := b.Row(machine.TableState, 0, nil)
		require.NoError(t, err)
		require.NoError(t, proto.Unmarshal(row, &state))
		state.Level = level
		row, err = proto.Marshal(&state)
		require.NoError(t, err)
		return b.SetRow(machine.TableState, 0, nil, row)
	})
	n.load(t)
}

// SetRow changes one of the procedure's rows without a command. A nil value deletes the row.
func (n *Namespace) SetRow(t T, key string, value []byte) {
	n.write(t, func(b machine.Batch) error {
		stored := append([]byte{n.procedure.ID}, key...)
		if value == nil {
			return b.DeleteRow(machine.TableProcedures, namespaceID, stored)
		}
		return b.SetRow(machine.TableProcedures, namespaceID, stored, value)
	})
}

// entry applies commands as one log entry.
func (n *Namespace) entry(t T, commands ...*internalv1.Command) (results []machine.Result) {
	entry := machine.AppendHeader(nil, machine.Header{Proposer: 1, TimeMS: n.Time, ClockMS: n.Clock})
	for _, c := range commands {
		c.NamespaceId, c.Epoch, c.KeysMax, c.MessagesMax = namespaceID, 1, n.KeysMax, n.MessagesMax
		if n.NoWrite {
			c.Writable = &internalv1.KeyPrefixes{}
		}
		encoded, err := proto.Marshal(c)
		require.NoError(t, err)
		entry = machine.AppendCommand(entry, encoded)
	}

	n.machine.SetOverhead(n.Overhead)
	n.write(t, func(b machine.Batch) (err error) {
		if results, err = n.machine.Apply(b, n.machine.Applied()+1, entry, nil); err == nil {
			_, err = n.machine.Finish(b, nil)
		}
		return err
	})
	n.Cost.Add(n.machine.EntryCost())
	for _, signal := range n.machine.TakeSignals(nil) {
		if signal.Name != "" {
			n.Signals, n.Woken = append(n.Signals, signal.Name[1:]), n.Woken+signal.Most
		}
	}
	return results
}

func (n *Namespace) write(t T, do func(machine.Batch) error) {
	b := n.shard.NewBatch()
	defer func() { require.NoError(t, b.Close()) }()
	require.NoError(t, do(observedBatch{b, n}))
	require.NoError(t, b.Commit())
}

func (n *Namespace) view(t T, do func(machine.Stored)) {
	if n.machine == nil {
		n.begin(t)
	}
	v := n.shard.NewView()
	defer func() { require.NoError(t, v.Close()) }()
	do(observedView{v, n})
}

// observedView counts the reads of procedure rows.
type observedView struct {
	machine.Stored
	n *Namespace
}

func (v observedView) Row(table machine.Table, ns tenancy.NamespaceID, key []byte) ([]byte, bool, error) {
	v.n.countRead(table)
	return v.Stored.Row(table, ns, key)
}

// observedBatch counts the accesses to procedure rows, and copies the procedure's writes to the fields of a Namespace. Reading all
// rows back after each command would make tests with many rows slow.
type observedBatch struct {
	machine.Batch
	n *Namespace
}

func (b observedBatch) Row(table machine.Table, ns tenancy.NamespaceID, key []byte) ([]byte, bool, error) {
	b.n.countRead(table)
	return b.Batch.Row(table, ns, key)
}

func (b observedBatch) Rows(table machine.Table, ns tenancy.NamespaceID, start, end []byte) machine.RowIterator {
	b.n.countRead(table)
	return b.Batch.Rows(table, ns, start, end)
}

func (b observedBatch) SetRow(table machine.Table, ns tenancy.NamespaceID, key, value []byte) error {
	return cmp.Or(b.n.observe(table, ns, key, value, true), b.Batch.SetRow(table, ns, key, value))
}

func (b observedBatch) DeleteRow(table machine.Table, ns tenancy.NamespaceID, key []byte) error {
	return cmp.Or(b.n.observe(table, ns, key, nil, false), b.Batch.DeleteRow(table, ns, key))
}

func (n *Namespace) countRead(table machine.Table) {
	if table == machine.TableProcedures {
		n.Reads++
	}
}

// observe records a write. The formats of the keys are described with the tables in package machine.
func (n *Namespace) observe(table machine.Table, ns tenancy.NamespaceID, key, value []byte, exists bool) error {
	const calendar = 1 << 63
	switch id := n.procedure.ID; {
	case table == machine.TableProcedures && key[0] == id:
		n.Writes++
		update(n.Rows, string(key[1:]), bytes.Clone(value), exists)
	case table == machine.TableLeaseHeld && key[8] == id:
		if name, lease := string(key[9:]), int64(binary.BigEndian.Uint64(key)); exists || n.Attached[name] == lease {
			update(n.Attached, name, lease, exists)
		}
	case table == machine.TableTimers && ns == 0 && key[16] == id:
		at, name := binary.BigEndian.Uint64(key), key[17:]
		if _, ok := n.procedure.DescribeTimer(name); !ok {
			return fmt.Errorf("the kind of timer %q is missing from Procedure.Timers", name)
		}
		update(n.Timers, Timer{at &^ calendar, at >= calendar, string(name)}, true, exists)
	}
	return nil
}

func update[K comparable, V any](m map[K]V, key K, value V, exists bool) {
	if exists {
		m[key] = value
	} else {
		delete(m, key)
	}
}
