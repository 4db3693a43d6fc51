package fleet

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	fleetKeys = 10
	// fleetSome is the maximum sample size for steps that use only some of the tenants.
	fleetSome = 1000
	// fleetPart is the number of tenants whose keys are written before fleetState.Written is updated.
	fleetPart      = 10_000
	fleetStateFile = "state.json"
)

// fleetResult holds the measurements of each step for one number of tenants.
type fleetResult struct {
	Tenants int           `json:"tenants"`
	Figures []fleetFigure `json:"figures"`
}

// fleetFigure is one measurement. Its unit is "s", "B", or "" for a count.
type fleetFigure struct {
	What  string  `json:"what"`
	Value float64 `json:"value"`
	Unit  string  `json:"unit,omitempty"`
}

func (f fleetFigure) String() string {
	if f.Unit == "s" {
		return harness.Latency(time.Duration(f.Value * float64(time.Second)))
	}
	return strings.TrimSpace(harness.Thousands(f.Value) + " " + f.Unit)
}

// fleet is a cluster with many tenants.
type fleet struct {
	*Scenario
	fleetState
	home     string
	nodes    []*harness.Server
	token    string
	operator adminv1connect.AdminServiceClient
	// kv has a client for each node.
	kv     []flotillav1connect.KVServiceClient
	result *fleetResult
}

// fleetState is the saved state that lets a later run reuse a cluster.
type fleetState struct {
	Addresses []string `json:"addresses"`
	// Secrets holds the tenants' API keys, indexed by tenant number. A deleted tenant's entry is empty.
	Secrets []string `json:"secrets"`
	// Written is the number of tenants whose keys have been written.
	Written int `json:"written"`
	// Empty is a node's resident memory, in bytes, before the tenants are created.
	Empty int64 `json:"empty"`
}

// Measure measures operator tasks on a cluster with many tenants, and on a cluster with a tenth as many.
func (b *Scenario) Measure(ctx context.Context) error {
	for _, tenants := range []int{max(b.Opts.Fleet/10, 1), b.Opts.Fleet} {
		f := &fleet{Scenario: b, home: filepath.Join(cmp.Or(b.Opts.FleetDir, b.Dir), fmt.Sprintf("fleet-%d-on-%d", tenants, b.Opts.Nodes))}
		f.result = &fleetResult{Tenants: tenants}
		if err := f.measure(ctx); err != nil {
			return fmt.Errorf("with %d tenants: %w", tenants, err)
		}
		b.report.Fleet = append(b.report.Fleet, *f.result)
	}
	b.report.printFleet(b.Out)
	return nil
}

func (f *fleet) measure(ctx context.Context) (err error) {
	if err := f.load(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.save()) }()
	cluster := harness.NewFlotillaClusterAt(&f.Opts, f.Opts.FlotillaPath, f.home, f.Addresses).Server
	defer cluster.Stop()
	if err := f.start(ctx, cluster); err != nil {
		return err
	}
	for name := range strings.SplitSeq(f.Opts.FleetSteps, ",") {
		if err := f.grow(ctx); err != nil { // the previous step may have deleted tenants
			return err
		}
		if err := fleetSteps()[name](f, ctx); err != nil {
			return err
		}
	}
	return nil
}

// start starts the nodes. The first node creates all tenants before the other nodes join, which halves the setup time on a shared
// machine.
func (f *fleet) start(ctx context.Context, cluster *harness.Server) error {
	waiting := cluster.Members()
	if _, err := os.Stat(filepath.Join(f.home, "1")); err != nil {
		if _, err := f.startNode(ctx, cluster); err != nil {
			return err
		}
		if err := f.connect(waiting[:1]); err != nil {
			return err
		}
		if err := f.grow(ctx); err != nil {
			return err
		}
		waiting = waiting[1:]
	}
	f.Progress.Say("wait until all nodes have all shards")
	for _, node := range waiting {
		if err := node.Launch(); err != nil {
			return err
		}
	}
	if err := cluster.WaitReady(ctx); err != nil {
		return fmt.Errorf("%w\n%s", err, cluster.LogTail())
	}
	return f.connect(cluster.Members())
}

// load reads the state of an earlier run, if there is one.
func (f *fleet) load() error {
	data, err := os.ReadFile(filepath.Join(f.home, fleetStateFile))
	if errors.Is(err, fs.ErrNotExist) {
		f.Addresses, err = harness.FreeAddresses(harness.AddressesPerNode * f.Opts.Nodes)
		return errors.Join(err, os.MkdirAll(f.home, 0o700))
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(data, &f.fleetState)
}

func (f *fleet) save() error {
	data, err := json.Marshal(f.fleetState)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(f.home, fleetStateFile), data, 0o600)
}

func (f *fleet) connect(nodes []*harness.Server) (err error) {
	f.nodes, f.kv = nodes, nil
	data := filepath.Join(f.nodes[0].Dir, "data")
	token, err := os.ReadFile(filepath.Join(data, "operator.token"))
	if err != nil {
		return err
	}
	f.token = strings.TrimSpace(string(token))
	if f.operator, err = harness.NewOperator(harness.DevInfo{OpsURL: harness.URLOf(f.nodes[0], "--listen-ops")}, data); err != nil {
		return err
	}
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	for _, node := range f.nodes {
		f.kv = append(f.kv, flotillav1connect.NewKVServiceClient(&http.Client{Transport: &http.Transport{Protocols: protocols}}, harness.URLOf(node, "--listen-api")))
	}
	if f.Empty == 0 {
		f.Empty, err = f.largest()
	}
	return err
}

// largest returns the highest memory use of any node.
func (f *fleet) largest() (most int64, err error) {
	for _, node := range f.nodes {
		u, err := node.OwnUsage()
		if err != nil {
			return 0, err
		}
		most = max(most, u.RSS)
	}
	return most, nil
}

func (f *fleet) note(what string, value float64, unit string) {
	figure := fleetFigure{what, value, unit}
	f.result.Figures = append(f.result.Figures, figure)
	f.Progress.Say("%s tenants: %s: %s", harness.Thousands(float64(f.result.Tenants)), what, figure)
}

func (f *fleet) noteMemory(what string) error {
	most, err := f.largest()
	f.note(what, float64(most-f.Empty)/float64(f.result.Tenants), "B")
	return err
}

// command runs an operator command, records its duration, and returns its output.
func (f *fleet) command(ctx context.Context, what string, args ...string) (string, error) {
	var trouble bytes.Buffer
	cmd := exec.CommandContext(ctx, f.Opts.FlotillaPath, append(args, "--ops-url", harness.URLOf(f.nodes[0], "--listen-ops"))...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "FLOTILLA_OPERATOR_TOKEN="+f.token), io.MultiWriter(&trouble, f.Progress.Out)
	began := time.Now()
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", what, err, trouble.Bytes())
	}
	f.note(what, time.Since(began).Seconds(), "s")
	return string(output), nil
}

// someTenants returns the numbers of a random sample of up to fleetSome existing tenants.
func (f *fleet) someTenants() []int {
	return slices.DeleteFunc(rand.Perm(len(f.Secrets)), func(i int) bool { return f.Secrets[i] == "" })[:min(fleetSome, f.result.Tenants)]
}

func (r *report) printFleet(out io.Writer) {
	few, many := r.Fleet[0], r.Fleet[1]
	var t harness.Table
	t.Row("tenants", harness.Thousands(float64(few.Tenants)), harness.Thousands(float64(many.Tenants)), "times")
	for i, figure := range few.Figures {
		t.Row(figure.What, figure.String(), many.Figures[i].String(), harness.Ratio(many.Figures[i].Value, figure.Value))
	}
	fmt.Fprintln(out)
	t.Print(out)
}
