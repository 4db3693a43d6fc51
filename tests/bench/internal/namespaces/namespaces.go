package namespaces

import (
	"context"
	"fmt"
	"io"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// namespacesChecked is how many namespaces are read after the restart.
const namespacesChecked = 1000

// Measure measures the resource use of a node with many small namespaces, and its recovery time after kill -9.
func (b *Scenario) Measure(ctx context.Context) error {
	s, client, info, err := b.RunFlotilla(ctx, "namespaces")
	if err != nil {
		return err
	}
	defer s.Close()
	defer client.Close()
	n := b.Opts.Namespaces
	r := &namespacesResult{Namespaces: n, KeysEach: harness.KeysPerNamespace}
	note := func(into *harness.NodeState) error {
		u, err := s.Server.Usage()
		if err != nil {
			return err
		}
		goroutines, err := harness.CountGoroutines(ctx, info.OpsURL)
		*into = harness.NodeState{Memory: u.Memory, Goroutines: goroutines}
		return err
	}
	if err := note(&r.Empty); err != nil {
		return err
	}
	if err := b.FillNamespaces(ctx, client, n); err != nil {
		return err
	}
	if err := note(&r.Filled); err != nil {
		return err
	}
	took, err := s.Server.Restart(ctx)
	if err != nil {
		return err
	}
	r.RestartSeconds = took.Seconds()
	if err := note(&r.Restarted); err != nil {
		return err
	}
	if err := checkNamespaces(ctx, client, n); err != nil {
		return err
	}
	b.report.Namespaces = r
	b.report.printNamespaces(b.Out)
	return nil
}

// checkNamespaces reads a key from an evenly spaced sample of the namespaces.
func checkNamespaces(ctx context.Context, client *flotilla.Client, n int) error {
	step := max(1, n/namespacesChecked)
	return harness.InParallel(ctx, harness.NamespaceWriters, n/step, func(ctx context.Context, i int) error {
		name := harness.NamespaceName(i * step)
		if _, err := client.Namespace(name).KV.Get(ctx, harness.NamespaceKey(harness.KeysPerNamespace-1), nil); err != nil {
			return fmt.Errorf("read namespace %s after the restart: %w", name, err)
		}
		return nil
	})
}

// namespacesResult holds the measurements of a node with many namespaces.
type namespacesResult struct {
	Namespaces     int               `json:"namespaces"`
	KeysEach       int               `json:"keys_each"`
	Empty          harness.NodeState `json:"empty"`
	Filled         harness.NodeState `json:"filled"`
	Restarted      harness.NodeState `json:"restarted"`
	RestartSeconds float64           `json:"restart_seconds"`
}

// printNamespaces prints the results for a node with many namespaces.
func (r *report) printNamespaces(out io.Writer) {
	n := r.Namespaces
	var t harness.Table
	t.Row("namespaces", "RSS", "anon", "peak", "goroutines")
	for _, row := range []struct {
		moment string
		state  harness.NodeState
	}{
		{"none", n.Empty},
		{fmt.Sprintf("%s of %d keys", harness.Thousands(float64(n.Namespaces)), n.KeysEach), n.Filled},
		{fmt.Sprintf("after kill -9, serves after %.2f s", n.RestartSeconds), n.Restarted},
	} {
		m := row.state.Memory
		t.Row(row.moment, harness.Megabytes(m.RSS), harness.Megabytes(m.Anon), harness.Megabytes(m.Peak), fmt.Sprint(row.state.Goroutines))
	}
	fmt.Fprintln(out)
	t.Print(out)
}
