// Command bench compares Flotilla with etcd. Both run as local processes and get the same load in short
// alternating slices, so that background noise affects them equally. README.md describes the measurements and
// their limits.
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
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// The second Ctrl-C ends this process at once, and the kernel its servers.
	context.AfterFunc(ctx, stop)
	var err error
	switch {
	case len(os.Args) == 2 && os.Args[1] == noisyCommand:
		err = runNoisy(ctx, os.Stdin, os.Stdout)
	case len(os.Args) == 2 && os.Args[1] == waitersCommand:
		err = runWaiters(ctx, os.Stdin, os.Stdout)
	case len(os.Args) > 1 && os.Args[1] == natsCommand:
		err = serveNATS(os.Args[2:])
	case len(os.Args) > 3 && os.Args[1] == delaySyncsCommand:
		err = delaySyncs(os.Args[2], os.Args[3:]...)
	case len(os.Args) == 3 && os.Args[1] == holdSyncsCommand:
		err = holdSyncs(os.Args[2])
	default:
		err = run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	}
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// run is the whole program. The servers that it starts have ended and their
// data is gone when it returns.
func run(ctx context.Context, args []string, out, progress io.Writer) (err error) {
	opts, err := parseOptions(args, progress)
	if err != nil {
		return err
	}
	if opts.plotsFrom != "" {
		return drawAgain(opts.plotsFrom, opts.plotsDir)
	}
	// Not a deadline: clients behave differently under a context that has one.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer time.AfterFunc(opts.timeout, func() {
		cancel(fmt.Errorf("not done within -timeout %s", opts.timeout))
	}).Stop()
	defer func() {
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
	}()

	b, err := newBench(opts, out, progress)
	if err != nil {
		return err
	}
	defer b.cleanUp()
	if err := b.build(ctx); err != nil {
		return err
	}
	if opts.pin { // after the builds, which should use all CPUs
		if b.serverCPU, err = pinClients(); err != nil {
			return err
		}
	}
	if opts.idle > 0 {
		if err := b.measureIdle(ctx); err != nil {
			return err
		}
	}
	if opts.compares() {
		if err := b.compare(ctx); err != nil {
			return err
		}
	}
	if opts.plotsDir != "" {
		if err := b.measurePlots(ctx); err != nil {
			return err
		}
	}
	if opts.namespaces > 0 {
		if err := b.measureNamespaces(ctx); err != nil {
			return err
		}
	}
	if opts.tenants > 0 {
		if err := b.measureTenants(ctx); err != nil {
			return err
		}
	}
	if opts.fleet > 0 {
		if err := b.measureFleet(ctx); err != nil {
			return err
		}
	}
	if opts.events > 0 {
		if err := b.measureEvents(ctx); err != nil {
			return err
		}
	}
	if opts.compaction > 0 {
		if err := b.measureCompaction(ctx); err != nil {
			return err
		}
	}
	if opts.neighbours > 0 {
		if err := b.measureNeighbours(ctx); err != nil {
			return err
		}
	}
	if b.opts.leases > 0 {
		if err := b.measureLeases(ctx); err != nil {
			return err
		}
	}
	if err := b.measureTTLs(ctx); err != nil {
		return err
	}
	if b.opts.waiters > 0 {
		if err := b.measureWaiters(ctx); err != nil {
			return err
		}
	}
	if b.opts.queues {
		if err := b.measureQueues(ctx); err != nil {
			return err
		}
	}
	if err := b.measurePush(ctx); err != nil {
		return err
	}
	if b.opts.sqs {
		if err := b.measureSQS(ctx); err != nil {
			return err
		}
	}
	if b.opts.queueDepth > 0 {
		if err := b.measureQueueDepth(ctx); err != nil {
			return err
		}
	}
	if b.opts.services > 0 {
		if err := b.measureServices(ctx); err != nil {
			return err
		}
	}
	if b.opts.kubernetes > 0 {
		if err := b.measureKubernetes(ctx); err != nil {
			return err
		}
	}
	if err := b.measureClusters(ctx); err != nil {
		return err
	}
	return b.report.writeJSON(opts.jsonFile)
}

// measureClusters runs -scale, -backup, -failover, -regions and -worst-cases, if requested.
func (b *bench) measureClusters(ctx context.Context) (err error) {
	if b.opts.scale > 0 {
		err = b.measureScale(ctx)
	}
	if err == nil && b.opts.backup > 0 {
		err = b.measureBackup(ctx)
	}
	if err == nil && b.opts.failover {
		err = b.measureFailover(ctx)
	}
	if err == nil && b.opts.regions > 0 {
		err = b.measureRegions(ctx)
	}
	if err == nil && b.opts.worstCases != "" {
		err = b.measureWorstCases(ctx)
	}
	return err
}
