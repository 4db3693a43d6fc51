package determinism

import (
	"errors"
	"fmt"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	stepFollow     = internalv1.MoveStep_MOVE_STEP_FOLLOW
	stepLeave      = internalv1.MoveStep_MOVE_STEP_LEAVE
	stepStay       = internalv1.MoveStep_MOVE_STEP_STAY
	stepReceive    = internalv1.MoveStep_MOVE_STEP_RECEIVE
	stepArrive     = internalv1.MoveStep_MOVE_STEP_ARRIVE
	stepSettle     = internalv1.MoveStep_MOVE_STEP_SETTLE
	stepSleep      = internalv1.MoveStep_MOVE_STEP_SLEEP
	stepWake       = internalv1.MoveStep_MOVE_STEP_WAKE
	stepReconcile  = internalv1.MoveStep_MOVE_STEP_RECONCILE
	stepInvalidate = internalv1.MoveStep_MOVE_STEP_INVALIDATE
)

// workflows are the administrative actions that take several commands. Clients continue to send requests between the steps.
var workflows = []func(*generator, *namespace){
	(*generator).move, (*generator).abortMove, (*generator).rewind, (*generator).quarantine, (*generator).recreate, (*generator).skipLost,
	(*generator).updateZone,
}

// move moves a namespace to another shard and back, so that the shard under test is first the source and then the target.
func (g *generator) move(ns *namespace) {
	g.step(ns, ns.epoch, &internalv1.MoveNamespace{Step: stepFollow})
	parts := g.export(ns, nil, false)
	g.traffic(3)
	g.step(ns, ns.epoch+1, &internalv1.MoveNamespace{Step: stepLeave})
	parts = g.export(ns, parts, false)
	g.drop(ns, ns.epoch+1, true)
	ns.epoch += 2
	g.receive(ns, parts)
	g.settle(ns)
}

func (g *generator) abortMove(ns *namespace) {
	for i, step := range []internalv1.MoveStep{stepFollow, stepLeave}[:pick(g, 0, 1, 2, 2)] {
		g.step(ns, ns.epoch+uint64(i), &internalv1.MoveNamespace{Step: step})
		g.traffic(5)
	}
	g.stay(ns, 0)
}

// rewind takes a backup, and later replaces the namespace with that backup, either by rewinding it in place or by a plain restore.
func (g *generator) rewind(ns *namespace) {
	g.step(ns, ns.epoch, &internalv1.MoveNamespace{Step: stepFollow, WithoutLeases: true})
	parts := g.export(ns, nil, true)
	g.stay(ns, g.header.Sequence)
	g.traffic(5)

	restored := g.newNamespace()
	now := client{generator: g}.now()
	for _, part := range parts {
		part.Rows = must(machine.Restored(part.GetRows(), 0))
		if state := part.GetState(); state != nil {
			part.State = must(machine.RestoredState(tenancy.NamespaceID(restored.id), state, state, now, now, 0))
		}
	}
	g.receive(restored, parts)
	if g.node.replica.Level() >= 12 && pick(g, true, false) {
		g.untilDone(func(uint32) bool {
			return g.step(restored, restored.epoch, withNewFields(g, &internalv1.MoveNamespace{Step: stepInvalidate}, pick(g, "", "keep_leases: true"))).GetMore()
		})
	} else {
		for rows := machine.DifferingRows(g.issued(restored), g.issued(ns), nil); len(rows) > 0; {
			rows = rows[g.step(restored, restored.epoch, &internalv1.MoveNamespace{Step: stepReconcile, Issued: rows}).GetReconciled():]
		}
		g.keepHolders(restored, ns)
		expire := withNewFields(g, &internalv1.MoveNamespace{Step: stepReconcile}, fmt.Sprint("expire_keys: true ttl_clock_ms: ", g.header.ClockMS))
		g.untilDone(func(uint32) bool { return g.step(restored, restored.epoch, expire).GetMore() })
	}
	g.settle(restored)
	g.drop(ns, ns.epoch+1, false)
	ns.id, ns.epoch, g.retries = restored.id, restored.epoch, nil
}

// keepHolders gives a rewound copy the lock holders of the namespace that it replaces.
func (g *generator) keepHolders(restored, live *namespace) {
	if g.node.replica.Level() < 13 {
		return
	}
	holders := func(ns *namespace) []*internalv1.IssuedRow {
		return g.exportPage(ns, &internalv1.ExportNamespace{Issued: true, Holders: true, EtcdLocks: true}).GetIssued()
	}
	for rows := machine.DifferingRows(holders(restored), holders(live), nil); len(rows) > 0; {
		rows = rows[g.step(restored, restored.epoch, &internalv1.MoveNamespace{Step: stepReconcile, Issued: rows}).GetReconciled():]
	}
}

// skipLost advances a namespace as after a loss of writes.
func (g *generator) skipLost(ns *namespace) {
	if g.node.replica.Level() >= 13 {
		g.do(shardCommand(&internalv1.SkipLost{Floor: g.header.TimeMS*machine.RevisionsPerMS + g.header.Sequence, NamespaceIds: []uint64{ns.id}, Last: pick(g, true, false)}))
	}
}

// updateZone applies new time zone rules to a schedule.
func (g *generator) updateZone(ns *namespace) {
	if g.node.replica.Level() < 13 {
		return
	}
	c := client{generator: g, ns: ns}
	g.commit(must(c.admit(&flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
		Name: "zoned", Queue: "q", Zone: "UTC", When: &flotillav1.Schedule_Cron{Cron: pick(g, "0 * * * *", "0 3 * * *")},
	}})))
	g.traffic(2)
	g.commit(ns.command(0, &internalv1.UpdateZone{Name: "zoned", Zone: "UTC", Offsets: []*flotillav1.ZoneOffset{{Offset: pick[int32](g, -7200, 1800)}}}))
}

func (g *generator) quarantine(ns *namespace) {
	g.quarantineNext = ns.id
	g.commit(g.commands(3)...)
	g.traffic(8)
	g.do(ns.command(ns.epoch, &internalv1.ReleaseNamespace{}))
}

func (g *generator) recreate(ns *namespace) {
	g.drop(ns, ns.epoch+1, false)
	*ns = *g.newNamespace()
}

// export continues the export of a namespace after the last of the given parts, and appends the new parts.
func (g *generator) export(ns *namespace, parts []*internalv1.MoveNamespace, backup bool) []*internalv1.MoveNamespace {
	for size := pick[uint32](g, 2000, 1<<20); ; size = min(2*size, 1<<20) {
		var from []byte
		if len(parts) > 0 {
			from = parts[len(parts)-1].GetTo()
		}
		page := g.exportPage(ns, &internalv1.ExportNamespace{From: from, BytesMax: size, Whole: backup})
		part := &internalv1.MoveNamespace{Step: stepReceive, From: from, To: page.GetTo(), Rows: page.GetRows(), Answers: page.GetAnswers(), State: page.GetState()}
		if part.GetState() != nil {
			part.Step = stepArrive
		}
		if parts = append(parts, part); !page.GetMore() {
			return parts
		}
		g.traffic(1)
	}
}

func (g *generator) issued(ns *namespace) (rows []*internalv1.IssuedRow) {
	for from := []byte(nil); ; {
		page := g.exportPage(ns, withNewFields(g, &internalv1.ExportNamespace{From: from, Issued: true, LeasedKeys: true}, "key_leases: true"))
		if rows, from = append(rows, page.GetIssued()...), page.GetTo(); from == nil {
			return rows
		}
	}
}

func (g *generator) exportPage(ns *namespace, req *internalv1.ExportNamespace) *internalv1.ExportNamespaceResponse {
	view := g.node.shard.NewView()
	page, err := machine.Export(view, tenancy.NamespaceID(ns.id), req)
	require.NoError(g.t, errors.Join(err, view.Close()))
	return page
}

func (g *generator) receive(ns *namespace, parts []*internalv1.MoveNamespace) {
	response := g.step(ns, ns.epoch, &internalv1.MoveNamespace{Step: stepReceive})
	for _, part := range parts {
		response = g.step(ns, ns.epoch, part)
	}
	require.True(g.t, response.GetArrived())
}

func (g *generator) stay(ns *namespace, backup uint64) {
	g.untilDone(func(rows uint32) bool {
		return g.step(ns, ns.epoch+2, &internalv1.MoveNamespace{Step: stepStay, Backup: backup, RowsMax: rows}).GetMore()
	})
	ns.epoch += 3
	g.settle(ns)
}

func (g *generator) settle(ns *namespace) {
	g.untilDone(func(rows uint32) bool {
		return g.step(ns, ns.epoch, &internalv1.MoveNamespace{Step: stepSettle, RowsMax: rows}).GetMore()
	})
}

func (g *generator) drop(ns *namespace, epoch uint64, moved bool) {
	g.untilDone(func(rows uint32) bool {
		return as[*internalv1.DropNamespaceSliceResponse](g.do(ns.command(epoch, &internalv1.DropNamespaceSlice{RowsMax: rows, Moved: moved}))).GetMore()
	})
}

// untilDone calls the given function with a growing row limit, until that function reports that no work remains.
func (g *generator) untilDone(slice func(rows uint32) (more bool)) {
	for i, rows := 0, uint32(3); slice(rows); i, rows = i+1, min(8*rows, 1000) {
		require.Less(g.t, i, 2000, "the work does not finish")
	}
}

// step applies one step of a namespace move, and sometimes repeats it.
func (g *generator) step(ns *namespace, epoch uint64, req *internalv1.MoveNamespace) *internalv1.MoveNamespaceResponse {
	if g.oneIn(8) {
		g.do(ns.command(epoch, req))
	}
	return as[*internalv1.MoveNamespaceResponse](g.do(ns.command(epoch, req)))
}

// do applies a command that must succeed. The command comes first in its log entry, so that other commands cannot use up the entry's work
// limit and postpone it.
func (g *generator) do(c command) proto.Message {
	g.traffic(rarely(g, 3, 1))
	result := g.commit(append([]command{c}, g.commands(g.IntN(3))...)...)[0]
	if result.Err != nil {
		g.t.Fatalf("%v: %s", result.Err, describe(g.log[len(g.log)-1], 0))
	}
	return result.Response
}

// withNewFields sets fields that require feature level 12, if the shard has reached it.
func withNewFields[M proto.Message](g *generator, m M, text string) M {
	if g.node.replica.Level() >= 12 {
		fields := m.ProtoReflect().New().Interface()
		require.NoError(g.t, prototext.Unmarshal([]byte(text), fields))
		proto.Merge(m, fields)
	}
	return m
}
