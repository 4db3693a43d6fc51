// Command bench compares Flotilla with etcd. Both run as local processes and get the same load in short alternating intervals, so
// that background noise affects them equally. README.md describes the measurements and their limits.
//
// Each group of scenarios has a package under internal, and internal/harness has the code that they share. To add a scenario,
// add its flag to flags.go and a row to scenarios.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/clients"
	"github.com/flotillakv/flotilla/tests/bench/internal/compaction"
	"github.com/flotillakv/flotilla/tests/bench/internal/compare"
	"github.com/flotillakv/flotilla/tests/bench/internal/events"
	"github.com/flotillakv/flotilla/tests/bench/internal/fleet"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
	"github.com/flotillakv/flotilla/tests/bench/internal/kubernetes"
	"github.com/flotillakv/flotilla/tests/bench/internal/leases"
	"github.com/flotillakv/flotilla/tests/bench/internal/namespaces"
	"github.com/flotillakv/flotilla/tests/bench/internal/neighbours"
	"github.com/flotillakv/flotilla/tests/bench/internal/push"
	"github.com/flotillakv/flotilla/tests/bench/internal/queues"
	"github.com/flotillakv/flotilla/tests/bench/internal/regions"
	"github.com/flotillakv/flotilla/tests/bench/internal/services"
	"github.com/flotillakv/flotilla/tests/bench/internal/tenants"
	"github.com/flotillakv/flotilla/tests/bench/internal/waiters"
	"github.com/flotillakv/flotilla/tests/bench/internal/watchers"
	"github.com/flotillakv/flotilla/tests/bench/internal/worstcase"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// A second Ctrl-C exits immediately, and the kernel then kills the servers.
	context.AfterFunc(ctx, stop)
	var err error
	switch {
	case len(os.Args) == 2 && os.Args[1] == neighbours.NoisyCommand:
		err = neighbours.RunNoisy(ctx, os.Stdin, os.Stdout)
	case len(os.Args) == 2 && os.Args[1] == waiters.Command:
		err = waiters.RunClient(ctx, os.Stdin, os.Stdout)
	case len(os.Args) > 1 && os.Args[1] == queues.NATSCommand:
		err = queues.ServeNATS(os.Args[2:])
	case len(os.Args) > 3 && os.Args[1] == harness.DelaySyncsCommand:
		err = harness.DelaySyncs(os.Args[2], os.Args[3:]...)
	case len(os.Args) == 3 && os.Args[1] == harness.HoldSyncsCommand:
		err = harness.HoldSyncs(os.Args[2])
	default:
		err = run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	}
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// run runs the benchmark. Before it returns, it stops its servers and deletes their data.
func run(ctx context.Context, args []string, out, progress io.Writer) (err error) {
	opts, err := parseOptions(args, progress)
	if err != nil {
		return err
	}
	if opts.PlotsFrom != "" {
		return compare.DrawAgain(opts.PlotsFrom, opts.PlotsDir)
	}
	// Avoid a context deadline, because clients behave differently when they see one.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer time.AfterFunc(opts.Timeout, func() {
		cancel(fmt.Errorf("not done within -timeout %s", opts.Timeout))
	}).Stop()
	defer func() {
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
	}()

	b, err := harness.New(opts, out, progress)
	if err != nil {
		return err
	}
	defer b.CleanUp()
	if err := b.Build(ctx); err != nil {
		return err
	}
	if opts.Pin { // after the builds, which should use all CPUs
		if b.ServerCPU, err = harness.PinClients(); err != nil {
			return err
		}
	}
	for _, s := range scenarios(b) {
		if !s.requested {
			continue
		}
		if err := s.measure(ctx); err != nil {
			return err
		}
	}
	return b.WriteReport(opts.JSONFile)
}

type scenario struct {
	requested bool
	measure   func(context.Context) error
}

// scenarios lists all scenarios in the order in which they run.
func scenarios(b *harness.Bench) []scenario {
	o := &b.Opts
	return []scenario{
		{o.Idle > 0, compare.New(b).MeasureIdle},
		{o.Compares(), compare.New(b).Measure},
		{o.PlotsDir != "", compare.New(b).MeasurePlots},
		{o.Namespaces > 0, namespaces.New(b).Measure},
		{o.Tenants > 0, tenants.New(b).Measure},
		{o.Fleet > 0, fleet.New(b).Measure},
		{o.Events > 0, events.New(b).Measure},
		{o.Compaction > 0, compaction.New(b).Measure},
		{o.Neighbours > 0, neighbours.New(b).Measure},
		{o.Leases > 0, leases.New(b).Measure},
		{o.BesidePuts, leases.New(b).MeasureBesidePuts},
		{o.TTLKeys > 0, leases.New(b).MeasureTTLKeys},
		{o.TTLExpiry > 0, leases.New(b).MeasureMassExpiry},
		{o.Watchers > 0, watchers.New(b).Measure},
		{o.Clients != nil, clients.New(b).Measure},
		{o.Waiters > 0, waiters.New(b).Measure},
		{o.Queues, queues.New(b).Measure},
		{o.Push.Steps != nil, push.New(b).Measure},
		{o.SQS, queues.New(b).MeasureSQS},
		{o.QueueDepth > 0, queues.New(b).MeasureQueueDepth},
		{o.QueueGroups > 0, queues.New(b).MeasureQueueGroups},
		{o.Services > 0, services.New(b).Measure},
		{o.Balancer > 0, services.New(b).MeasureBalancer},
		{o.Kubernetes > 0, kubernetes.New(b).Measure},
		{o.Scale > 0, fleet.New(b).MeasureScale},
		{o.Backup > 0, fleet.New(b).MeasureBackup},
		{o.Failover, fleet.New(b).MeasureFailover},
		{o.Regions > 0, regions.New(b).Measure},
		{o.WorstCases != "", worstcase.New(b).Measure},
	}
}
