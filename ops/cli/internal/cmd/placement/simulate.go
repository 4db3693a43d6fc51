package placement

import (
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/placement/plan"
	"github.com/flotillakv/flotilla/placement/simulate"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tenancy/timespan"
)

// simulateOptions holds the flags of `placement simulate`.
type simulateOptions struct {
	shape        simulate.Shape
	from, svg    string
	at           []string
	duration     time.Duration
	replaceAfter time.Duration
	shardSize    cmdline.ByteSize
	rate         cmdline.ByteSize
	seed         uint64
	out          *output.Printer
}

func newSimulateCommand(env *term.Env) *cobra.Command {
	opts := &simulateOptions{shardSize: 1 << 30, rate: 100 << 20}
	cmd := &cobra.Command{
		Use:   "simulate",
		Short: "Simulate node failures, joins and drains",
		Long: `Runs the placement planner on a synthetic cluster or a recording of yours. For each event, it
reports the time to settle, the data copied, the worst imbalance of replicas and leaders, and how
long shards are at risk (summed over shards, so two shards for an hour count as 2h). It contacts no
server and changes nothing. The same seed gives the same result.

Specify events with --at TIME:EVENT, where TIME is relative to the start:
  kill=WHICH       nodes crash
  revive[=WHICH]   killed nodes restart (default: all)
  join[=N]         new nodes join, each in the zone with the fewest nodes
  drain=WHICH      same as 'placement drain'
  undrain[=WHICH]  same as 'placement undrain'
  grow=N           empty shards are added
  hot=N            random shards receive much more load than the others
  pause, resume    same as 'placement pause' and 'placement resume'
  prefer[=A,B]     same as 'placement prefer-regions' (default: clear the list)
WHICH is a node name, a region or zone name for all of its nodes, REGION/ZONE, or a number of random
nodes.

A synthetic cluster has nodes n1, n2 and so on, assigned round-robin to zones z1, z2 and so on.
With --regions, they are assigned to regions r1, r2 and so on, each of which has those zones.`,
		Example: `  $ flotilla placement simulate --at 10m:kill=1 --at 1h:revive
  $ flotilla placement simulate --nodes 30 --shards 3000 --at 0:kill=z2 --svg zone.svg
  $ flotilla placement simulate --regions 3 --at 0:prefer=r1,r2 --at 10m:kill=r1 --at 1h:revive
  $ flotilla placement status -o json > now.json
  $ flotilla placement simulate --from now.json --shard-size 300MiB --at 0:join=2 --at 2h:drain=n3`,
		RunE: func(cmd *cobra.Command, _ []string) error { return opts.run(cmd, env) },
	}
	f := cmd.Flags()
	f.IntVar(&opts.shape.Nodes, "nodes", 9, "number of nodes")
	f.IntVar(&opts.shape.Regions, "regions", 0, "number of regions")
	f.IntVar(&opts.shape.Zones, "zones", 3, "number of zones, in each region if there are regions")
	f.IntVar(&opts.shape.Shards, "shards", 100, "number of shards")
	f.IntVar(&opts.shape.Replication, "replication", 3, "replicas per shard")
	f.StringVar(&opts.from, "from", "", "file with the output of 'placement status -o json', instead of a synthetic cluster; - reads stdin")
	f.StringArrayVar(&opts.at, "at", nil, "event such as 10m:kill=3; can be repeated")
	f.DurationVar(&opts.duration, "duration", 0, "time to simulate (default: until the cluster settles)")
	f.Var(&opts.shardSize, "shard-size", "size of each shard")
	f.Var(&opts.rate, "rate", "bytes per second copied to a new replica")
	f.DurationVar(&opts.replaceAfter, "replace-after", 5*time.Minute, "how long a node may be dead before its replicas are replaced")
	f.Uint64Var(&opts.seed, "seed", 1, "random seed for choosing nodes and shards")
	f.StringVar(&opts.svg, "svg", "", "write a chart of the simulation to this file")
	opts.out = output.Bind(env, cmd)
	return cmd
}

func (o *simulateOptions) run(cmd *cobra.Command, env *term.Env) error {
	config := simulate.Config{
		Policy: plan.Policy{ReplaceAfter: o.replaceAfter}, Duration: o.duration, ShardBytes: uint64(o.shardSize), BytesPerSecond: uint64(o.rate),
		Draw: rand.New(rand.NewPCG(o.seed, 0)).IntN, //nolint:gosec // must be reproducible
	}
	if o.duration < 0 || o.replaceAfter <= 0 {
		return exit.Usagef("--duration and --replace-after must be positive")
	}
	for _, text := range o.at {
		event, err := parseEvent(text)
		if err != nil {
			return exit.Usagef("--at: %w", err)
		}
		config.Events = append(config.Events, event)
	}
	var err error
	if config.Cluster, err = o.cluster(cmd, env, config.Draw); err != nil {
		return exit.Usage(err)
	}
	shown := newSimulationProgress(env, o.duration)
	config.Progress = func(at time.Duration) error {
		shown.add(at)
		return cmd.Context().Err()
	}
	result, err := simulate.Run(config)
	shown.screen.Clear()
	switch {
	case cmd.Context().Err() != nil:
		return err
	case err != nil:
		return exit.Usage(err)
	}
	title := o.title(config.Cluster)
	if o.out.JSON {
		err = output.JSON(env.Out, simulatedJSON(result))
	} else {
		err = printSimulated(env.Out, title, result)
	}
	if err != nil || o.svg == "" {
		return err
	}
	if err := os.WriteFile(o.svg, []byte(result.Plot(title)), 0o644); err != nil { //nolint:gosec // the chart is not secret
		return fmt.Errorf("write the chart: %w", err)
	}
	return nil
}

// parseEvent parses TIME:EVENT, such as 10m:kill=3.
func parseEvent(text string) (simulate.Event, error) {
	at, what, ok := strings.Cut(text, ":")
	if !ok {
		return simulate.Event{}, fmt.Errorf("invalid event %q: expected TIME:EVENT, such as 10m:kill=3", text)
	}
	when, err := timespan.Parse(at)
	if err != nil {
		return simulate.Event{}, err
	}
	return simulate.ParseEvent(when, what)
}

// cluster returns the recorded or synthetic cluster.
func (o *simulateOptions) cluster(cmd *cobra.Command, env *term.Env, draw func(int) int) (plan.View, error) {
	if o.from == "" {
		return simulate.Make(o.shape, draw)
	}
	for _, name := range []string{"nodes", "regions", "zones", "shards", "replication"} {
		if cmd.Flags().Changed(name) {
			return plan.View{}, fmt.Errorf("--%s describes a synthetic cluster, and cannot be combined with --from", name)
		}
	}
	text, err := env.ReadFile(o.from, "placement")
	if err != nil {
		return plan.View{}, fmt.Errorf("--from: %w", err)
	}
	var recorded adminv1.GetPlacementResponse
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, &recorded); err != nil {
		return plan.View{}, fmt.Errorf("--from: expected the output of `flotilla placement status -o json`: %w", err)
	}
	v, err := simulate.Recorded(&recorded)
	if err != nil {
		return plan.View{}, fmt.Errorf("--from: %w", err)
	}
	return v, nil
}

func (o *simulateOptions) title(v plan.View) string {
	zones := make(map[string]bool)
	for _, n := range v.Nodes {
		zones[Location(n.Record.GetRegion(), n.Record.GetZone())] = true
	}
	where := countText(len(zones), "zone")
	if regions := len(plan.Regions(v)); regions > 0 {
		where = countText(regions, "region") + " and " + where
	}
	return fmt.Sprintf("%s in %s, %s of %s, %s each", countText(len(v.Nodes), "node"), where,
		countText(len(v.Shards), "shard"), countText(v.Replication, "replica"), output.Bytes(float64(o.shardSize)))
}

func countText(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

func printSimulated(out io.Writer, title string, result *simulate.Result) error {
	term.Writef(out, "%s\n\n", title)
	rows := make([][]string, 0, len(result.Phases))
	for _, p := range result.Phases {
		rest := "not yet"
		if p.Rest != simulate.NoRest {
			rest = spanText(p.Rest)
		}
		rows = append(rows, []string{
			spanText(p.At), strings.Join(p.What, ", "), rest, output.Bytes(float64(p.Bytes)),
			output.Int(p.Replicas), output.Int(p.Leads), spanText(p.Missing), spanText(p.NoQuorum),
		})
	}
	header := []string{"AT", "EVENT", "REST AFTER", "COPIED", "REPLICAS DIFFER", "LEADERS DIFFER", "VOTER MISSING", "NO QUORUM"}
	if err := output.Table(out, header, rows); err != nil {
		return err
	}
	term.Writef(out, "\nafter %s: %s\n", spanText(result.Duration), result.End)
	if result.NoQuorum > 0 {
		term.Writef(out, "! %s without a quorum: writes fail until enough nodes are back\n", countText(result.NoQuorum, "shard"))
	}
	for _, note := range result.Notes {
		term.Writeln(out, "! "+note)
	}
	return nil
}

// spanText rounds a duration to seconds, or to tenths of a second if it is short.
func spanText(d time.Duration) string {
	if d < 10*time.Second {
		return d.Round(100 * time.Millisecond).String()
	}
	text := d.Round(time.Second).String()
	for _, zero := range []string{"m0s", "h0m"} {
		if strings.HasSuffix(text, zero) {
			text = text[:len(text)-2]
		}
	}
	return text
}

type simulatedPhaseJSON struct {
	AtSeconds       float64  `json:"at_seconds"`
	Events          []string `json:"events"`
	RestSeconds     *float64 `json:"rest_after_seconds"` // null if the cluster did not settle
	ReplicasAdded   int      `json:"replicas_added"`
	BytesCopied     uint64   `json:"bytes_copied"`
	ReplicasDiffer  int      `json:"replicas_differ"`
	LeadersDiffer   int      `json:"leaders_differ"`
	MissingSeconds  float64  `json:"voter_missing_shard_seconds"`
	NoQuorumSeconds float64  `json:"no_quorum_shard_seconds"`
}

func simulatedJSON(result *simulate.Result) any {
	phases := make([]simulatedPhaseJSON, 0, len(result.Phases))
	for _, p := range result.Phases {
		phase := simulatedPhaseJSON{
			p.At.Seconds(), p.What, nil, p.Added, p.Bytes, p.Replicas, p.Leads, p.Missing.Seconds(), p.NoQuorum.Seconds(),
		}
		if seconds := p.Rest.Seconds(); p.Rest != simulate.NoRest {
			phase.RestSeconds = &seconds
		}
		phases = append(phases, phase)
	}
	return struct {
		Seconds  float64              `json:"seconds"`
		Phases   []simulatedPhaseJSON `json:"phases"`
		End      string               `json:"end"`
		NoQuorum int                  `json:"shards_without_quorum"`
		Notes    []string             `json:"notes"`
	}{result.Duration.Seconds(), phases, result.End.String(), result.NoQuorum, append([]string{}, result.Notes...)}
}

// simulationProgress shows progress on a terminal if a simulation takes longer than a second.
type simulationProgress struct {
	screen   *output.Screen
	duration time.Duration
	last     time.Time
	plans    int
}

func newSimulationProgress(env *term.Env, duration time.Duration) *simulationProgress {
	return &simulationProgress{screen: output.NewScreen(env.Err), duration: duration, last: time.Now()}
}

func (s *simulationProgress) add(at time.Duration) {
	s.plans++
	if !s.screen.Terminal || time.Since(s.last) < time.Second {
		return
	}
	s.last = time.Now()
	text := fmt.Sprintf("%s simulated, %d plans", spanText(at.Truncate(time.Second)), s.plans)
	if s.duration > 0 {
		text = output.Gauge(int(at/time.Second), int(s.duration/time.Second)) + " " + text
	}
	s.screen.Draw(text)
}
