package plan_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// TestScenarios runs the scenarios in testdata. Their commands:
//
//	cluster [replication=3] [level=1]   starts a new cluster
//	  node NAME [region=R] [zone=Z] [level=N] [dead|missing|alive=DURATION] [state=draining|full|removed] [drained=true]
//	            [processor=PERCENT] [memory=PERCENT] [disk=PERCENT] [damaged=true] [copy-refused=true]
//	  shard ID [NODE=STATE ...] [leader=NODE] [replicas=N] [move=FROM>TO] [writes=N] [reads=N] [applying=PERCENT] [size=N]
//	           [origin=NODE]
//	node NAME ...                       adds or changes nodes, one per line
//	shard ID ...                        adds or changes a shard
//	pause [lifted], resume              pauses placement (lifted: once it has nothing left to do), or resumes it
//	prefer [REGION ...]                 sets the preferred regions, if an operator may do so
//	regions                             shows whether the cluster survives the loss of each region
//	wait DURATION                       lets time pass
//	plan                                shows the next steps
//	take                                takes those steps, and shows the resulting shards
//	waits                               shows the blocked changes and their reasons
//	ahead                               shows all predicted steps, with the score after each
//	may drain NODE [fewer-zones], may move SHARD FROM TO, may have SHARD N, may lead SHARD NODE
//	                                    reports whether an operator may make that request
//	run                                 runs the planner and the agents until the cluster converges
//	shares                              is like run, but shows only each node's final replica count
//
// dead=10s means that the node was marked as dead 10 s ago. missing=10s means that its liveness lease has been missing for 10 s,
// but it is not marked yet. alive=10s means that it has been alive for 10 s, and the default is an hour. Writes and reads are per
// second. A shard's size is a percentage of a node's disk. A node without any percentage reports no load.
func TestScenarios(t *testing.T) {
	t.Parallel()
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		t.Helper()
		s := &scenario{t: t}
		datadriven.RunTest(t, path, s.run)
	})
}

type scenario struct {
	t *testing.T
	m *model
}

func (s *scenario) run(t *testing.T, d *datadriven.TestData) string {
	t.Helper()
	switch d.Cmd {
	case "cluster":
		s.m = &model{now: time.Unix(1_000_000, 0), wanted: 3, level: 1, nodes: map[string]*modelNode{}, shards: map[uint64]*modelShard{}}
		if d.HasArg("replication") {
			d.ScanArgs(t, "replication", &s.m.wanted)
		}
		if d.HasArg("level") {
			d.ScanArgs(t, "level", &s.m.level)
		}
		s.lines(d.Input)
		return "ok\n"
	case "node":
		s.node(d.CmdArgs)
		s.lines(d.Input)
		return "ok\n"
	case "shard":
		s.shard(d.CmdArgs)
		return "ok\n"
	case "pause", "resume":
		s.m.paused = d.Cmd == "pause"
		s.m.lifted = d.HasArg("lifted")
		return "ok\n"
	case "prefer":
		var regions []string
		for _, arg := range d.CmdArgs {
			regions = append(regions, arg.Key)
		}
		if err := plan.MayPrefer(s.m.view(), regions); err != nil {
			return err.Error() + "\n"
		}
		s.m.preferred = regions
		return "ok\n"
	case "regions":
		var text strings.Builder
		for _, region := range plan.Regions(s.m.view()) {
			fmt.Fprintf(&text, "without %s: %s\n", region.Name, cmp.Or(region.Risk, "survives"))
		}
		return cmp.Or(text.String(), "none\n")
	case "wait":
		by, err := time.ParseDuration(d.CmdArgs[0].Key)
		require.NoError(t, err)
		s.m.now = s.m.now.Add(by)
		return "ok\n"
	case "plan":
		return stepsText(plan.Plan(s.m.view(), s.m.policy))
	case "take":
		for _, step := range plan.Plan(s.m.view(), s.m.policy) {
			s.m.take(step)
		}
		return s.shards()
	case "waits":
		var text strings.Builder
		for _, w := range plan.Waits(s.m.view(), s.m.policy) {
			fmt.Fprintf(&text, "shard %d %s: %s\n", w.Shard, cmp.Or(w.Node, "lacks one"), w.Reason)
		}
		return cmp.Or(text.String(), "nothing\n")
	case "ahead":
		var text strings.Builder
		fmt.Fprintf(&text, "now: %s\n", plan.ScoreOf(s.m.view()))
		steps, _ := plan.LookAhead(s.m.view(), s.m.policy, 100)
		for _, step := range steps {
			fmt.Fprintf(&text, "%s\n  %s\n", step.Step, step.After)
		}
		return text.String()
	case "may":
		if err := s.may(d.CmdArgs); err != nil {
			return err.Error() + "\n"
		}
		return "yes\n"
	case "run":
		return s.rest()
	case "shares":
		s.rest()
		return s.shares()
	default:
		d.Fatalf(t, "unknown command %q", d.Cmd)
		return ""
	}
}

func (s *scenario) may(args []datadriven.CmdArg) error {
	arg := func(i int) string { return args[i].Key }
	number := func(i int) uint64 {
		n, err := strconv.ParseUint(arg(i), 10, 32)
		require.NoError(s.t, err)
		return n
	}
	switch v := s.m.view(); arg(0) {
	case "drain":
		return plan.MayDrain(v, arg(1), len(args) > 2)
	case "move":
		return plan.MayMove(v, number(1), arg(2), arg(3))
	case "have":
		return plan.MayHave(v, number(1), int(number(2)))
	case "lead":
		return plan.MayLead(v, number(1), arg(2))
	default:
		require.Fail(s.t, "unknown operator request", arg(0))
		return nil
	}
}

// rest runs the planner and applies its steps until nothing is left to do.
func (s *scenario) rest() string {
	var text strings.Builder
	for range 1000 {
		steps := plan.Plan(s.m.view(), s.m.policy)
		worked := len(steps) > 0
		if worked {
			text.WriteString(stepsText(steps))
		}
		for _, step := range steps {
			s.m.take(step)
		}
		for _, id := range slices.Sorted(maps.Keys(s.m.shards)) {
			for s.m.work(s.m.shards[id]) {
				worked = true
			}
		}
		if !worked {
			return text.String() + "at rest:\n" + s.shards()
		}
	}
	return text.String() + "it does not come to rest\n"
}

func (s *scenario) shares() string {
	replicas := map[string]int{}
	for _, shard := range s.m.shards {
		for _, r := range shard.record.GetReplicas() {
			replicas[r.GetNodeId()]++
		}
	}
	var text strings.Builder
	for _, id := range s.m.ids() {
		fmt.Fprintf(&text, "%s=%d ", id, replicas[id])
	}
	return strings.TrimSpace(text.String()) + "\n"
}

func stepsText(steps []plan.Step) string {
	if len(steps) == 0 {
		return "nothing\n"
	}
	var text strings.Builder
	for _, step := range steps {
		fmt.Fprintln(&text, step)
	}
	return text.String()
}

func (s *scenario) shards() string {
	var text strings.Builder
	for _, id := range slices.Sorted(maps.Keys(s.m.shards)) {
		placed := s.m.shards[id].record
		fmt.Fprintf(&text, "shard %d:", id)
		for _, r := range placed.GetReplicas() {
			state := strings.ToLower(strings.TrimPrefix(r.GetState().String(), "REPLICA_STATE_"))
			fmt.Fprintf(&text, " %d@%s=%s", r.GetReplicaId(), r.GetNodeId(), state)
		}
		if placed.GetLeaderNodeId() != "" {
			fmt.Fprintf(&text, " leader=%s", placed.GetLeaderNodeId())
		}
		text.WriteByte('\n')
	}
	return text.String()
}

// lines parses node and shard definitions, one per line.
func (s *scenario) lines(input string) {
	for line := range strings.Lines(input) {
		kind, args, err := datadriven.ParseLine(line)
		require.NoError(s.t, err)
		switch kind {
		case "":
		case "node":
			s.node(args)
		case "shard":
			s.shard(args)
		default:
			require.Fail(s.t, "unknown line", line)
		}
	}
}

func (s *scenario) node(args []datadriven.CmdArg) {
	name := args[0].Key
	n, ok := s.m.nodes[name]
	if !ok {
		n = &modelNode{
			record: &internalv1.NodeRecord{Name: name, Hosts: true, Level: 1, State: active},
			alive:  true, since: s.m.now.Add(-time.Hour),
		}
		s.m.nodes[name] = n
	}

	for _, arg := range args[1:] {
		value := arg.SingleVal(s.t)
		switch arg.Key {
		case "region":
			n.record.Region = value
		case "zone":
			n.record.Zone = value
		case "level":
			level, err := strconv.ParseUint(value, 10, 32)
			require.NoError(s.t, err)
			n.record.Level = uint32(level)
		case "state":
			n.record.State = map[string]internalv1.NodeState{"active": active, "draining": draining, "full": full, "removed": removed}[value]
		case "drained":
			n.record.Drain = nil
			if value == "true" {
				n.record.Drain = &internalv1.NodeDrain{}
			}

		case "copy-refused":
			n.load = &plan.NodeLoad{DiskBytes: 100, CopyRefused: value == "true"}
		case "damaged":
			n.load = &plan.NodeLoad{DiskBytes: 100, Damaged: value == "true"}
		case "hosts":
			n.record.Hosts = value == "true"
		case "processor", "memory", "disk":
			load := plan.NodeLoad{DiskBytes: 100}
			if n.load != nil {
				load = *n.load
			}
			*map[string]*float64{"processor": &load.Processor, "memory": &load.Memory, "disk": &load.Disk}[arg.Key] = number(s.t, value) / 100
			n.load = &load
		case "dead":
			n.alive, n.since = false, s.m.now.Add(-duration(s.t, value))
			n.record.DeadSinceMs = uint64(n.since.UnixMilli())
		case "missing":
			n.alive, n.since = false, s.m.now.Add(-duration(s.t, value))
		case "alive":
			n.alive, n.since = true, s.m.now.Add(-duration(s.t, value))
		default:
			require.Fail(s.t, "unknown argument", arg.Key)
		}
	}
}

func number(t *testing.T, text string) float64 {
	t.Helper()
	n, err := strconv.ParseFloat(text, 64)
	require.NoError(t, err)
	return n
}

func duration(t *testing.T, text string) time.Duration {
	t.Helper()
	d, err := time.ParseDuration(text)
	require.NoError(t, err)
	return d
}

func (s *scenario) shard(args []datadriven.CmdArg) {
	id, err := strconv.ParseUint(args[0].Key, 10, 64)
	require.NoError(s.t, err)
	shard, ok := s.m.shards[id]
	if !ok {
		shard = &modelShard{record: &internalv1.PlacementRecord{NextReplicaId: 1}, members: map[uint64]bool{}}
	}

	placed := shard.record
	for _, arg := range args[1:] {
		value := arg.SingleVal(s.t)
		switch arg.Key {
		case "leader":
			placed.LeaderNodeId = value
			continue
		case "origin":
			shard.load.Origin = value
			continue
		case "writes":
			shard.load.Writes = number(s.t, value)
			continue
		case "reads":
			shard.load.Reads = number(s.t, value)
			continue
		case "applying":
			shard.load.Applying = number(s.t, value) / 100
			continue
		case "size":
			shard.load.Bytes = uint64(number(s.t, value))
			continue
		case "replicas":
			replicas, err := strconv.ParseUint(value, 10, 32)
			require.NoError(s.t, err)
			placed.Replication = uint32(replicas)
			continue
		case "move":
			from, to, _ := strings.Cut(value, ">")
			placed.Move = &internalv1.ReplicaMove{FromNodeId: from, ToNodeId: to, UntilMs: uint64(s.m.now.Add(time.Hour).UnixMilli())}
			continue
		}

		state, ok := internalv1.ReplicaState_value["REPLICA_STATE_"+strings.ToUpper(value)]
		require.True(s.t, ok, value)
		r := &internalv1.ReplicaRecord{ReplicaId: placed.GetNextReplicaId(), NodeId: arg.Key, State: internalv1.ReplicaState(state)}
		placed.Replicas = append(placed.Replicas, r)
		placed.NextReplicaId++
		if r.GetState() != adding {
			shard.members[r.GetReplicaId()] = slices.Contains([]internalv1.ReplicaState{first, voter, removing}, r.GetState())
		}
	}
	s.m.shards[id] = shard
}
