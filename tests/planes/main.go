// Command planes benchmarks many Kubernetes control planes on three backends: one Flotilla cluster, one etcd
// each, and one kine each with a shared PostgreSQL. It requires Linux. See README.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"

	"k8s.io/klog/v2"
)

// callersBytes is this process's soft memory limit. Below it, garbage is collected only between measurement phases.
const callersBytes = 3 << 30

type options struct {
	systems                         string
	planes, nodes, objects, watches int
	apiServers, flooders            int
	calls                           float64
	rate                            uint64
	phase, compact, limit           time.Duration
	bin, apiServer, kine, postgres  string
	profile                         string
	build, suite, keep              bool
}

func parseOptions() (*options, error) {
	o := new(options)
	flag.StringVar(&o.systems, "systems", "flotilla,etcd,kine", "what to measure, one after the other")
	flag.IntVar(&o.planes, "planes", 100, "control planes")
	flag.IntVar(&o.nodes, "nodes", 1, "nodes of the Flotilla cluster; each etcd has one member")
	flag.IntVar(&o.objects, "objects", 200, "objects of 2 KB that each control plane has at first")
	flag.IntVar(&o.watches, "watches", 20, "watches of each control plane")
	flag.Float64Var(&o.calls, "calls", 5, "calls a second of each control plane")
	flag.IntVar(&o.apiServers, "apiservers", 2, "how many control planes are a real kube-apiserver, if -kube-apiserver is given")
	flag.IntVar(&o.flooders, "flooders", 32, "callers that flood one control plane")
	flag.Uint64Var(&o.rate, "rate", 500, "requests a second that Flotilla allows a tenant, with a burst of four times as many")
	flag.DurationVar(&o.phase, "phase", 15*time.Second, "how long each phase lasts at least")
	flag.DurationVar(&o.compact, "compact", 20*time.Second, "how often each control plane compacts")
	flag.DurationVar(&o.limit, "limit", 3*time.Minute, "after how long a system is given up")
	flag.StringVar(&o.bin, "bin", "../../bin/planes", "directory of the programs flotilla, etcd and suite; those that are missing are built")
	flag.BoolVar(&o.build, "build", false, "build these programs anew")
	flag.StringVar(&o.apiServer, "kube-apiserver", "", "the program kube-apiserver (default: none runs)")
	flag.StringVar(&o.kine, "kine", "kine", "the program kine")
	flag.StringVar(&o.postgres, "postgres", "", "directory of PostgreSQL's programs (default: Debian's)")
	flag.BoolVar(&o.suite, "suite", true, "run Kubernetes' storage suite on Flotilla meanwhile")
	flag.StringVar(&o.profile, "profile", "", "write a CPU profile of Flotilla's first node for each phase into this `directory`, and have the nodes log operations from 50 ms on")
	flag.BoolVar(&o.keep, "keep", false, "keep the servers' data and logs")
	flag.Parse()
	if o.apiServer == "" {
		o.apiServers = 0
	}
	if least := firstQuiet + o.apiServers + 1; o.planes < least {
		return nil, fmt.Errorf("-planes must be at least %d", least)
	}
	if min(o.nodes, o.flooders) < 1 || o.objects < pods+leases || o.watches < 2 || o.apiServers < 0 || o.calls <= 0 || o.phase <= 0 {
		return nil, fmt.Errorf("-nodes, -flooders, -calls and -phase must be positive, -objects at least %d and -watches at least 2", pods+leases)
	}
	var err error
	o.bin, err = filepath.Abs(o.bin)
	return o, err
}

func main() {
	klog.LogToStderr(false)
	klog.SetOutput(io.Discard)
	var logging flag.FlagSet
	klog.InitFlags(&logging)
	_ = logging.Set("stderrthreshold", "FATAL") // failed calls are counted and reported

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "planes:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	if orders := os.Getenv(floodVariable); orders != "" {
		return flood(ctx, orders)
	}
	o, err := parseOptions()
	if err != nil {
		return err
	}
	// A garbage collection stalls the callers for about 100 ms, which would count as server latency, so collect only between phases.
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(callersBytes)
	names := slices.DeleteFunc(strings.Split(o.systems, ","), func(name string) bool { return name == "" })
	if err := build(ctx, o); err != nil {
		return err
	}
	var results []*result
	var errs []error
	for _, name := range names {
		r, err := measure(ctx, o, name)
		if err != nil {
			say("%s has failed: %v", name, err)
			errs = append(errs, fmt.Errorf("%s has failed", name))
		}
		r.print(os.Stdout)
		results = append(results, r)
		if ctx.Err() != nil {
			break
		}
	}
	printGoals(os.Stdout, o, results)
	return errors.Join(errs...)
}

// say prints progress.
func say(format string, args ...any) {
	fmt.Fprintln(os.Stderr, time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}
