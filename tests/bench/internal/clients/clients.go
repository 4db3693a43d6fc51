// Package clients compares each SDK, each protocol and the CLI with the clients of etcd and Redis: -clients.
package clients

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// Scenario runs this package's measurements.
type Scenario struct {
	*harness.Bench
	report struct {
		Clients []result `json:"clients,omitempty"`
	}
}

// A result has the rates of one case: the operations per second in each slice, by side.
type result struct {
	Name  string               `json:"name"`
	Peer  string               `json:"peer"`
	Rates map[string][]float64 `json:"rates"`
}

// New creates a Scenario whose results are included in the report of b.
func New(b *harness.Bench) *Scenario {
	s := &Scenario{Bench: b}
	b.AddResults(&s.report)
	return s
}

// Measure runs the cases that -clients selects, and prints one table.
func (b *Scenario) Measure(ctx context.Context) error {
	all := allCases(b.Opts.SyncDelay > 0)
	for _, client := range []string{goSDK, typeScript, python, plainHTTP, etcdPort, sqsPort, commandLine} {
		cases := slices.DeleteFunc(slices.Clone(all), func(c benchCase) bool { return c.client != client || !b.Opts.Clients.MatchString(c.name()) })
		if len(cases) == 0 {
			continue
		}
		if err := b.measureClient(ctx, client, cases); err != nil {
			return err
		}
	}
	if len(b.report.Clients) == 0 {
		return fmt.Errorf("-clients %q matches no case: their names look like %q", b.Opts.Clients, all[0].name())
	}
	fmt.Fprintf(b.Out, "\nClients: operations per second, with a sync delay of %s\n", b.Opts.SyncDelay)
	table(b.report.Clients).Print(b.Out)
	return nil
}

// measureClient runs one client's cases on new servers.
func (b *Scenario) measureClient(ctx context.Context, client string, cases []benchCase) error {
	var s servers
	defer s.stop()
	if err := s.start(ctx, b.Bench); err != nil {
		return err
	}
	d, err := b.newDriver(ctx, client, &s)
	if err != nil {
		return err
	}
	defer d.close()
	for _, c := range cases {
		b.Progress.Say("%s", c.name())
		r, err := measureCase(ctx, d, c, &b.Opts)
		if err != nil {
			return err
		}
		b.report.Clients = append(b.report.Clients, r)
	}
	return nil
}

func (b *Scenario) newDriver(ctx context.Context, client string, s *servers) (driver, error) {
	switch client {
	case typeScript, python:
		return b.startSDKDriver(ctx, client, s.env())
	case commandLine:
		bare, err := b.BuildProgram(ctx, "barecli", bareCLIPackage)
		return &cliDriver{env: s.env(), commands: map[string][]string{
			sideFlotilla: {b.Opts.FlotillaPath, "kv"}, sidePeer: {"etcdctl", "--endpoints", s.etcdURL()}, sideBare: {bare},
		}}, err
	default:
		return &inProcessDriver{servers: s, bench: b.Bench, client: client, loaded: make(map[string]int)}, nil
	}
}

func (b *Scenario) startSDKDriver(ctx context.Context, client string, env []string) (driver, error) {
	root, err := harness.SourceDir(ctx)
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "node", "bench/driver.js")
	cmd.Dir = filepath.Join(root, "sdk", "ts")
	if client == python {
		cmd = exec.CommandContext(ctx, b.Opts.Python, "bench/driver.py")
		cmd.Dir, env = filepath.Join(root, "sdk", "python"), append(env, "PYTHONPATH=src")
	}
	cmd.Env, cmd.Stderr = env, b.Progress.Out
	return startDriver(cmd)
}

// measureCase runs the sides of a case in alternating slices, after a round that only warms them up.
func measureCase(ctx context.Context, d driver, c benchCase, o *harness.Options) (result, error) {
	r := result{Name: c.name(), Peer: c.peer, Rates: make(map[string][]float64)}
	sides := []string{sideFlotilla, sidePeer}
	if c.bare {
		sides = append(sides, sideBare)
	}
	for round := range 1 + o.Rounds {
		duration := o.Slice
		if round == 0 {
			duration = o.WarmUp
		}
		for _, side := range sides {
			got, err := d.run(ctx, slice{c.load, side, max(duration.Milliseconds(), 1)})
			if err != nil {
				return r, fmt.Errorf("%s, side %s: %w", r.Name, side, err)
			}
			if round > 0 {
				r.Rates[side] = append(r.Rates[side], float64(got.Operations)/got.Seconds)
			}
		}
	}
	return r, nil
}

// table shows the median rates.
func table(results []result) (t harness.Table) {
	t.Row("case", "flotilla", "peer", "peer's rate", "ratio", "bare HTTP", "its ratio")
	for _, r := range results {
		ours, theirs := harness.Median(r.Rates[sideFlotilla]), harness.Median(r.Rates[sidePeer])
		cells := []string{r.Name, harness.Thousands(ours), r.Peer, harness.Thousands(theirs), harness.Ratio(ours, theirs)}
		if rates := r.Rates[sideBare]; len(rates) > 0 {
			bare := harness.Median(rates)
			cells = append(cells, harness.Thousands(bare), harness.Ratio(bare, theirs))
		}
		t.Row(cells...)
	}
	return t
}
