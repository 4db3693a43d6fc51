package determinism

import (
	"encoding/binary"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"sync"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/lock"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/shards/procedures/registry"
	"github.com/flotillakv/flotilla/shards/procedures/schedule"
	"github.com/flotillakv/flotilla/shards/procedures/workgroup"
)

// requiredOperations lists the operations that the generated log must cover. Standalone reads are excluded, because a read is written to
// the log only as part of a transaction.
func requiredOperations() (names []string) {
	for _, op := range slices.Concat(machine.Ops(), machine.Requests()) {
		if !op.Reads() {
			names = append(names, nameOf(op.Request()))
		}
	}
	for _, m := range []proto.Message{&internalv1.Command{}, &flotillav1.TxnOperationResponse{}} {
		members := m.ProtoReflect().Descriptor().Oneofs().Get(0).Fields()
		for i := range members.Len() {
			names = append(names, string(members.Get(i).FullName()))
		}
	}
	for number, step := range internalv1.MoveStep_name {
		if number != 0 {
			names = append(names, step)
		}
	}
	return names
}

// cover records the operations of a successful command in the coverage counts.
func (g *generator) cover(c command, response proto.Message) {
	g.covered[memberOf(c.Command)]++
	if c.request != nil {
		g.covered[nameOf(c.request)]++
	}
	if move := c.GetMoveNamespace(); move != nil {
		g.covered[move.GetStep().String()]++
	}
	for _, part := range as[*flotillav1.TxnResponse](response).GetResponses() {
		g.covered[memberOf(part)]++
	}
}

func memberOf(m proto.Message) string {
	return string(m.ProtoReflect().WhichOneof(m.ProtoReflect().Descriptor().Oneofs().Get(0)).FullName())
}

// runUntilCovered adds random log entries until every required item is covered, so that coverage does not depend on a lucky seed.
func (g *generator) runUntilCovered(required []string) {
	for phase := 0; ; phase++ {
		required = slices.DeleteFunc(required, func(name string) bool { return g.covered[name] > 0 })
		if len(required) == 0 {
			return
		}
		require.Less(g.t, phase, 400, "these have no generator, or never succeed: %v", required)
		g.run(1)
	}
}

// timerKind identifies a type of timer by two bytes: the procedure ID, and the timer type within that procedure.
type timerKind [2]byte

// backfillTimer is the ID that takes the place of a procedure ID for the backfill timer. That timer migrates existing data after the
// upgrade to feature level 12.
const backfillTimer = 0x80

// indexTimer is like backfillTimer. It indexes the existing timers after the upgrade to feature level 13.
const indexTimer = 0x81

// keysID is the procedure ID that identifies key expiry timers.
const keysID = 7

func kindOf(owner byte, name []byte) timerKind {
	switch owner {
	case 0, backfillTimer, indexTimer, registry.ID:
		return timerKind{owner}
	case lock.ID:
		if _, claim, _ := procedure.SplitNumbered(name); claim == 0 {
			return timerKind{owner, 2}
		}
		return timerKind{owner, 1}
	default:
		return timerKind{owner, name[0]}
	}
}

// timerKinds maps each kind of timer to its name. It parses the constants whose names start with "timer" from the source.
var timerKinds = sync.OnceValue(func() map[timerKind]string {
	kinds := map[timerKind]string{
		{0}: "clock sweep", {lock.ID, 1}: "lock.timerLapse", {registry.ID}: "instance removal", {keysID}: "key expiry",
		{rateLimitID, 1}: "ratelimit.timerSweep", {triggerID, 1}: "trigger.timerReminder", {backfillTimer}: "backfill",
		{triggerID, 2}: "trigger.timerEarlier", {triggerID, 3}: "trigger.timerDiscard", {indexTimer}: "timer indexing",
	}
	isKind := regexp.MustCompile(`^timer[A-Z]`)
	for id, name := range map[byte]string{lock.ID: "lock", queue.ID: "queue", schedule.ID: "schedule", workgroup.ID: "workgroup"} {
		dir, fset := "../../shards/procedures/"+name, token.NewFileSet()
		var files []*ast.File
		for _, file := range must(build.ImportDir(dir, 0)).GoFiles {
			files = append(files, must(parser.ParseFile(fset, dir+"/"+file, nil, 0)))
		}
		// The imports are not resolved, which does not affect these constants.
		pkg, _ := (&types.Config{IgnoreFuncBodies: true, Error: func(error) {}}).Check(name, fset, files, nil)
		for _, declared := range pkg.Scope().Names() {
			// Skip timerSetBack. It never appears in the timer table, because another timer (the clock sweep) fires it directly.
			if c, ok := pkg.Scope().Lookup(declared).(*types.Const); ok && isKind.MatchString(declared) && declared != "timerSetBack" {
				kinds[timerKind{id, byte(must(strconv.Atoi(c.Val().String())))}] = name + "." + declared
			}
		}
	}
	return kinds
})

func requiredTimers() []string {
	return append(slices.Collect(maps.Values(timerKinds())), "lease expiry")
}

// expire applies a log entry that contains only an ExpireLeases command, and counts the timers that the command fired.
func (g *generator) expire(req *internalv1.ExpireLeases) *internalv1.ExpireLeasesResponse {
	// A timer's key is its time (8 bytes), namespace (8 bytes), procedure ID (1 byte) and name. The first bit is set if the timer uses
	// the wall clock.
	const wallClock = 1 << 63
	at := func(ms uint64) []byte { return binary.BigEndian.AppendUint64(nil, ms) }
	due := slices.Concat(
		g.node.keys(machine.TableTimers, nil, at(g.header.ClockMS+1)),
		g.node.keys(machine.TableTimers, at(wallClock), at(wallClock+g.header.TimeMS+1)),
	)
	result := g.commit(shardCommand(req))[0]
	require.NoError(g.t, result.Err)
	for _, key := range due {
		kind := timerKinds()[kindOf(key[16], key[17:])]
		require.NotEmpty(g.t, kind, "add the kind of timer %q to timerKinds", key)
		if g.covered[kind] > 0 || len(g.node.keys(machine.TableTimers, key, append(key, 0))) > 0 {
			continue
		}
		// The timers of a deleted namespace are discarded without firing.
		if owner := binary.BigEndian.Uint64(key[8:]); owner == 0 || (client{generator: g, ns: &namespace{id: owner}}).state().Revision != 0 {
			g.covered[kind]++
		}
	}
	response := as[*internalv1.ExpireLeasesResponse](result.Response)
	g.covered["lease expiry"] += int(response.GetLeases())
	return response
}
