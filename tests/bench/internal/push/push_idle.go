package push

import (
	"context"
	"fmt"
	"os"
	"strconv"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

type pushIdleResult struct {
	Targets   int          `json:"targets"`
	Empty     pushIdleNode `json:"empty"`
	Filled    pushIdleNode `json:"filled"`
	Restarted pushIdleNode `json:"restarted"`
}

type pushIdleNode struct {
	CPUPercent float64 `json:"cpu_percent"`
	pushFootprint
}

// pushFootprint is a node's resource use. Anon is its anonymous memory, including garbage and the store's caches. Heap counts only live
// Go objects.
type pushFootprint struct {
	Anon        int64 `json:"anon_bytes"`
	Heap        int64 `json:"heap_bytes"`
	Goroutines  int   `json:"goroutines"`
	Descriptors int   `json:"file_descriptors"`
}

func (f pushFootprint) String() string {
	return fmt.Sprintf("%s anonymous, %s live heap, %d goroutines, %d files and sockets", harness.Megabytes(f.Anon), harness.Megabytes(f.Heap), f.Goroutines, f.Descriptors)
}

func (p *pushBench) idleStep(ctx context.Context) error {
	url, unbind, err := refusingURL()
	if err != nil {
		return err
	}
	defer unbind()
	r := &pushIdleResult{Targets: p.Opts.Push.Idle}
	if r.Empty, err = p.observeIdle(ctx, 0); err != nil {
		return err
	}
	err = p.acrossTenants(ctx, "unlimited", r.Targets, func(ns *flotilla.Namespace, i int) error {
		_, err := ns.PushTargets.Set(ctx, strconv.Itoa(i), flotilla.PushSettings{URL: url}, nil)
		return err
	})
	if err != nil {
		return err
	}
	if r.Filled, err = p.observeIdle(ctx, r.Targets); err != nil {
		return err
	}
	p.server.Stop() // the restart frees the buffers and caches that the writes filled
	if _, err = p.server.Start(ctx); err != nil {
		return err
	}
	if r.Restarted, err = p.observeIdle(ctx, r.Targets); err != nil {
		return err
	}
	p.report.Push.Idle = r
	fmt.Fprintf(p.Out, "push: after a restart, an idle target adds %d bytes of live heap and %d bytes of anonymous memory\n",
		(r.Restarted.Heap-r.Empty.Heap)/int64(r.Targets), (r.Restarted.Anon-r.Empty.Anon)/int64(r.Targets))
	return nil
}

func (p *pushBench) observeIdle(ctx context.Context, targets int) (node pushIdleNode, err error) {
	during := p.Opts.Push.During
	if err = harness.Wait(ctx, during/2); err != nil { // lets compactions finish
		return node, err
	}
	before, err := p.server.Usage()
	if err != nil {
		return node, err
	}
	if err = harness.Wait(ctx, during); err != nil {
		return node, err
	}
	after, err := p.server.Usage()
	if err != nil {
		return node, err
	}
	node.CPUPercent = 100 * (after.CPU - before.CPU).Seconds() / during.Seconds()
	if node.pushFootprint, err = p.footprint(ctx); err != nil {
		return node, err
	}
	fmt.Fprintf(p.Out, "push, %d idle targets: %.2f%% of a core; %v\n", targets, node.CPUPercent, node.pushFootprint)
	return node, nil
}

func (p *pushBench) footprint(ctx context.Context) (f pushFootprint, err error) {
	used, err := p.server.Usage()
	if err != nil {
		return f, err
	}
	descriptors, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.server.Process.Pid))
	if err != nil {
		return f, err
	}
	f.Anon, f.Descriptors = used.Anon, len(descriptors)
	if f.Goroutines, err = harness.CountGoroutines(ctx, p.info.OpsURL); err != nil {
		return f, err
	}
	f.Heap, err = harness.LiveHeap(ctx, p.info.OpsURL)
	return f, err
}
