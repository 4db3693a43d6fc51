// Package clients compares the TypeScript SDK, the Python SDK and the CLI with the clients of etcd and Redis: -clients.
package clients

import (
	"context"
	"fmt"
	"os"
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
	for _, client := range []string{typeScript, python, commandLine} {
		cases := slices.DeleteFunc(allCases(), func(c benchCase) bool { return c.client != client || !b.Opts.Clients.MatchString(c.name()) })
		if len(cases) == 0 {
			continue
		}
		if err := b.measureClient(ctx, client, cases); err != nil {
			return err
		}
	}
	if len(b.report.Clients) == 0 {
		return fmt.Errorf("-clients %q matches no case: their names look like %q", b.Opts.Clients, allCases()[0].name())
	}
	fmt.Fprintln(b.Out, "\nClients: operations per second")
	table(b.report.Clients).Print(b.Out)
	return nil
}

// measureClient runs one client's cases on new servers.
func (b *Scenario) measureClient(ctx context.Context, client string, cases []benchCase) error {
	ours, sdk, info, err := b.RunFlotilla(ctx, "clients-flotilla")
	if err != nil {
		return err
	}
	defer ours.Discard()
	defer sdk.Close()
	etcd, err := b.MakeOther("clients-etcd")
	if err != nil {
		return err
	}
	defer etcd.Discard()
	if _, err := etcd.Server.Start(ctx); err != nil {
		return err
	}
	redis, redisClient, err := b.StartRedis(ctx, 1)
	if err != nil {
		return fmt.Errorf("start redis-server: %w", err)
	}
	defer redis.Discard()
	defer func() { _ = redisClient.Close() }()

	d, err := b.newDriver(ctx, client, "http://"+etcd.EtcdAddress, append(os.Environ(),
		"FLOTILLA_URL="+info.APIURL, "FLOTILLA_API_URL="+info.APIURL, "FLOTILLA_API_KEY="+info.APIKey, "XDG_CONFIG_HOME="+b.Dir,
		"ETCD_URL=http://"+etcd.EtcdAddress, "REDIS_URL=redis://"+redisClient.Options().Addr))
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

func (b *Scenario) newDriver(ctx context.Context, client, etcdURL string, env []string) (driver, error) {
	if client == commandLine {
		return &cliDriver{env: env, commands: map[string][]string{
			sideFlotilla: {b.Opts.FlotillaPath, "kv"}, sidePeer: {"etcdctl", "--endpoints", etcdURL},
		}}, nil
	}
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
