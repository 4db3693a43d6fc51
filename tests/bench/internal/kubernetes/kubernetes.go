package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// The limits of -kubernetes.
const (
	NodesMin = 100
	NodesMax = 1_000_000
	// StockBytesMax is the maximum size of a preloaded object, chosen so that FillKeys objects fit in one request.
	StockBytesMax = 10_000

	// heldP99 is the p99 latency limit for calls and watch events. A server that exceeds it fails at that cluster size.
	heldP99 = time.Second
)

// kubernetesResult describes how a server handles the storage load of Kubernetes clusters.
type kubernetesResult struct {
	// Held is the node count of the largest cluster that the server sustained, and NotHeld that of the smallest it did not. 0 means none.
	Held    int             `json:"held_nodes"`
	NotHeld int             `json:"not_held_nodes"`
	Tries   []kubernetesTry `json:"tries"`
}

// kubernetesTry is the result for one cluster size.
type kubernetesTry struct {
	Nodes int `json:"nodes"`
	// Behind is set if the load was aborted because too many calls were outstanding.
	Behind bool `json:"behind"`
	// Calls has the statistics for each kind of call, followed by the total.
	Calls []harness.CallStats `json:"calls"`
	// Events has the delivery latency of watch events.
	Events harness.CallStats `json:"events"`
	// ServerCPU and ClientCPU are in cores. The client is this process, which simulates the API servers.
	ServerCPU float64        `json:"server_cpu_cores"`
	ClientCPU float64        `json:"client_cpu_cores"`
	Memory    harness.Memory `json:"memory"`
	// Failure holds the error of the first failed call, and any watch errors.
	Failure string `json:"failure,omitempty"`
}

// p99 returns the highest p99 latency of the calls and events.
func (t *kubernetesTry) p99() time.Duration {
	worst := t.Events.P99
	for _, c := range t.Calls {
		worst = max(worst, c.P99)
	}
	return worst
}

func (t *kubernetesTry) held() bool { return !t.Behind && t.p99() < heldP99 }

func (t *kubernetesTry) verdict() string {
	switch {
	case t.Behind:
		return "does not keep up"
	case t.Failure != "" && !t.held():
		return "does not hold them: " + t.Failure
	case !t.held():
		return "does not hold them, p99 " + harness.AnswerTime(t.p99())
	default:
		return "holds them, p99 " + harness.AnswerTime(t.p99())
	}
}

// sumUp summarizes the calls and events that were due after the warm-up, or all of them if the load was aborted.
func (t *kubernetesTry) sumUp(load *harness.OpenLoad, readers []*eventReader, end time.Duration) {
	from, to := clusterWarmUp, load.During
	if t.Behind {
		from, to = 0, min(load.During, load.Ended)
	}
	for kind := range harness.CallKinds {
		calls := slices.DeleteFunc(slices.Clone(load.Calls), func(c harness.OpenCall) bool { return c.Kind != kind })
		stats := harness.StatsOf(calls, from, to)
		stats.Kind, stats.Asked = kind.String(), askedOf(kind, t.Nodes)
		t.Calls = append(t.Calls, stats)
	}
	all := harness.StatsOf(load.Calls, from, to)
	all.Kind, all.Asked = "all calls", askedOfAll(t.Nodes)
	t.Calls = append(t.Calls, all)

	var events []harness.OpenCall
	failure := load.Failure
	for _, r := range readers {
		events = append(events, eventsOf(load.Calls, r.seen, end)...)
		if r.err != nil {
			failure = errors.Join(failure, fmt.Errorf("watch: %w", r.err))
		}
	}
	t.Events = harness.StatsOf(events, from, to)
	t.Events.Kind, t.Events.Asked = fmt.Sprintf("events to %d watchers", len(readers)), float64(len(readers))*all.Asked
	if failure != nil {
		t.Failure = failure.Error()
	}
}

// Measure measures one server after the other, each alone on the machine.
func (b *Scenario) Measure(ctx context.Context) error {
	r := new(harness.Both[kubernetesResult])
	for i, name := range []string{"flotilla", b.Opts.Other()} {
		describe := b.MakeOther
		if i == 0 {
			describe = b.MakeFlotilla
		}
		s, err := describe("kubernetes-" + name)
		if err != nil {
			return err
		}
		*r.At(i), err = b.measureCluster(ctx, name, s)
		s.Close()
		if err = errors.Join(err, os.RemoveAll(s.Server.Dir)); err != nil { // frees disk space for the next server
			return fmt.Errorf("kubernetes on %s: %w", name, err)
		}
	}
	b.report.Kubernetes = r
	b.report.printKubernetes(b.Out, b.Opts)
	return nil
}

// measureCluster starts a server and measures one cluster size, or searches for the largest size that it sustains.
func (b *Scenario) measureCluster(ctx context.Context, name string, s *harness.Side) (kubernetesResult, error) {
	var r kubernetesResult
	if _, err := s.Server.Start(ctx); err != nil {
		return r, err
	}
	c, err := b.openCluster(name, s)
	if err != nil {
		return r, err
	}
	defer c.close()
	try := func(nodes int) (bool, error) {
		t, err := c.try(ctx, nodes)
		if err != nil {
			return false, err
		}
		r.Tries = append(r.Tries, t)
		b.Progress.Say("%s, %s nodes: %s", name, harness.Thousands(float64(nodes)), t.verdict())
		return t.held(), nil
	}
	if b.Opts.KubernetesSearch == 0 {
		held, err := try(b.Opts.Kubernetes)
		if held {
			r.Held = b.Opts.Kubernetes
		} else {
			r.NotHeld = b.Opts.Kubernetes
		}
		return r, err
	}
	end := time.Now().Add(b.Opts.KubernetesSearch)
	r.Held, r.NotHeld, err = searchLargest(b.Opts.Kubernetes, func() bool { return time.Now().Before(end) }, try)
	return r, err
}

// searchLargest finds the largest sustained cluster size and the smallest failing size. It doubles the size, and then bisects
// to within a sixteenth. It stops early if time runs out.
func searchLargest(first int, inTime func() bool, try func(nodes int) (bool, error)) (held, notHeld int, err error) {
	for nodes := first; inTime(); {
		holds, err := try(nodes)
		if err != nil {
			return held, notHeld, err
		}
		if holds {
			held = nodes
		} else {
			notHeld = nodes
		}
		switch {
		case held == NodesMax || notHeld == NodesMin || notHeld > 0 && notHeld-held <= notHeld/16:
			return held, notHeld, nil
		case notHeld == 0:
			nodes = min(2*held, NodesMax)
		default:
			nodes = max((held+notHeld)/2, NodesMin)
		}
	}
	return held, notHeld, nil
}

// shown returns the result to print: the largest sustained cluster, or else the smallest that failed.
func (r *kubernetesResult) shown() *kubernetesTry {
	nodes := r.Held
	if nodes == 0 {
		nodes = r.NotHeld
	}
	i := slices.IndexFunc(r.Tries, func(t kubernetesTry) bool { return t.Nodes == nodes })
	if i < 0 {
		return nil
	}
	return &r.Tries[i]
}

// printKubernetes prints the results of the Kubernetes load.
func (r *report) printKubernetes(out io.Writer, o harness.Options) {
	names := []string{"flotilla", o.Other()}
	for i, s := range r.Kubernetes.List() {
		shown := s.shown()
		if shown == nil {
			continue
		}
		var t harness.Table
		t.Row(fmt.Sprintf("%s, %s nodes", names[i], harness.Thousands(float64(shown.Nodes))), "asked/s", "reached/s", "p50", "p99", "p99.9")
		for _, c := range append(slices.Clone(shown.Calls), shown.Events) {
			t.Row(c.Kind, harness.Thousands(c.Asked), harness.Thousands(c.Reached), harness.AnswerTime(c.P50), harness.AnswerTime(c.P99), harness.AnswerTime(c.P999))
		}
		fmt.Fprintln(out)
		t.Print(out)
		fmt.Fprintf(out, "%s; CPU in %% of one core: server %.0f, callers %.0f; RSS %s\n",
			shown.verdict(), 100*shown.ServerCPU, 100*shown.ClientCPU, harness.Megabytes(shown.Memory.RSS))
		if shown.Failure != "" {
			fmt.Fprintln(out, "the first call that failed:", shown.Failure)
		}
	}
	if o.KubernetesSearch == 0 {
		return
	}
	ours, theirs := r.Kubernetes.Flotilla, r.Kubernetes.Etcd
	var t harness.Table
	t.Row("nodes", names[0], names[1], names[0]+"/"+names[1])
	t.Row("most that were held", nodesFound(ours.Held), nodesFound(theirs.Held), harness.Ratio(float64(ours.Held), float64(theirs.Held)))
	t.Row("fewest that were not", nodesFound(ours.NotHeld), nodesFound(theirs.NotHeld), harness.Ratio(float64(ours.NotHeld), float64(theirs.NotHeld)))
	fmt.Fprintln(out)
	t.Print(out)
	for i, s := range r.Kubernetes.List() {
		if s.NotHeld == 0 && s.Held < NodesMax {
			fmt.Fprintf(out, "%s may hold more: the time was up before it failed, so the ratio says little; give -kubernetes-search more\n", names[i])
		}
	}
}

// nodesFound formats a node count that the search found.
func nodesFound(nodes int) string {
	if nodes == 0 {
		return "none"
	}
	return harness.Thousands(float64(nodes))
}
