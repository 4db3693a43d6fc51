package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/compare"
	"github.com/flotillakv/flotilla/tests/bench/internal/fleet"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
	"github.com/flotillakv/flotilla/tests/bench/internal/kubernetes"
	"github.com/flotillakv/flotilla/tests/bench/internal/neighbours"
	"github.com/flotillakv/flotilla/tests/bench/internal/push"
	"github.com/flotillakv/flotilla/tests/bench/internal/services"
	"github.com/flotillakv/flotilla/tests/bench/internal/waiters"
)

func parseOptions(args []string, usage io.Writer) (harness.Options, error) {
	o := harness.Options{Spread: harness.SpreadEven}
	var names, callers, loads string
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.SetOutput(usage)
	f.StringVar(&names, "workloads", harness.WorkloadNames(false), "what to measure, separated by commas; none for nothing. "+harness.WorkloadNames(true)+" are measured only when they are named: all would take a third longer")
	f.StringVar(&callers, "callers", "1,64,256,1024", "concurrent callers, separated by commas")
	f.IntVar(&o.Keys, "keys", 100_000, "keys to preload, over which the load is spread")
	f.IntVar(&o.ValueBytes, "value-bytes", 256, "size of the values")
	f.Var(&o.Spread, "spread", "how the load is spread over the keys: even; skewed, so that few keys get most of the calls; or growing: writes create keys behind the last one, and reads mostly ask for the newest")
	f.DurationVar(&o.Slice, "slice", time.Second, "how long one server is under load before the other one is")
	f.DurationVar(&o.WarmUp, "warm-up", 300*time.Millisecond, "load that is not measured, before the first slice")
	f.DurationVar(&o.Pause, "pause", 200*time.Millisecond, "for how long a server has to be at rest after its slice, so that it does not run into the next")
	f.IntVar(&o.Rounds, "rounds", 3, "slices of each server")
	f.DurationVar(&o.Timeout, "timeout", 30*time.Minute, "bound of the whole run")
	f.IntVar(&o.Nodes, "nodes", 1, "nodes of Flotilla, and members of etcd, which replicate everything: 1 or 3")
	f.IntVar(&o.FlotillaClients, "flotilla-clients", 1, "flotilla.Clients, thus connections, that the callers share")
	f.IntVar(&o.EtcdClients, "etcd-clients", 1, "clientv3.Clients, thus connections, that the callers share")
	f.StringVar(&o.FlotillaPath, "flotilla", "", "binary to measure; built from this tree if empty")
	f.StringVar(&o.EtcdPath, "etcd", "", "binary to measure; built from the version in go.mod if empty")
	f.StringVar(&o.BeforePath, "before", "", "binary of another version of Flotilla, which is measured in the place of etcd")
	f.Float64Var(&o.Traces, "traces", 0, "have Flotilla trace this fraction of its calls, from 0 to 1, and measure it beside itself without traces, or beside -before")
	f.DurationVar(&o.Scrub, "scrub", 0, "with -nodes 3, scrub at this interval, and compare with the same binary before its first scrub")
	f.IntVar(&o.GoMaxProcs, "gomaxprocs", 0, "GOMAXPROCS of the servers; 0 leaves it to Go")
	f.Var(&o.MemoryLimit, "memory-limit", "GOMEMLIMIT of the servers, such as 1.8GB; also the limit of their -cgroup")
	f.StringVar(&o.Cgroup, "cgroup", "", "directory of a cgroup (v1 memory or v2) in which to make one per server")
	f.DurationVar(&o.SyncDelay, "sync-delay", 0, "delay each disk sync of the servers by this duration, such as 2ms, to simulate a cloud volume")
	f.BoolVar(&o.Pin, "pin", false, "run the servers on one CPU and the clients on the others, so that the clients can saturate a server")
	f.DurationVar(&o.Idle, "idle", 0, "also measure the CPU and memory of empty servers for this long")
	f.StringVar(&o.Endpoint, "endpoint", harness.EndpointAll, "with -nodes 3 -api etcd, the members that clients connect to: all, or the initial leader or a follower")
	f.IntVar(&o.Scale, "scale", 0, "also compare the CPU per put of nine nodes with 64 shards and three nodes with 16, at this many puts per second")
	f.IntVar(&o.Backup, "backup", 0, "also compare the latency of this many puts per second with and without a backup of -keys")
	f.BoolVar(&o.Failover, "failover", false, "also kill the leader of an idle shard -rounds times, and time the election, a schedule and a lease")
	f.DurationVar(&o.Regions, "regions", 0, "also measure the latency of puts and gets from each of three regions, for this long in each case")
	f.BoolVar(&o.Restart, "restart", false, "kill -9 the preloaded servers at the end and time how soon they serve again")
	f.IntVar(&o.Events, "events", 0, "also measure what a quiet tenant notices of a control plane that lists this many events each second")
	f.IntVar(&o.Compaction, "compaction", 0, "also measure a node with this many namespaces that are each compacted by their own caller, under load")
	f.IntVar(&o.Namespaces, "namespaces", 0, "also measure a node with this many namespaces of 10 keys")
	f.IntVar(&o.Tenants, "tenants", 0, "also measure a node with this many tenants, each with a namespace and a key")
	f.DurationVar(&o.Neighbours, "neighbours", 0, "also measure a quiet tenant next to three noisy ones, for this long in each case")
	f.Uint64Var(&o.NeighbourWrites, "neighbour-writes", neighbours.FloodLimit, "rate limit of the tenant that attempts 20,000 writes per second in -neighbours")
	f.StringVar(&loads, "neighbour-loads", "100", "comma-separated loads for -neighbours, in percent of the standard number of callers and watches")
	f.IntVar(&o.Fleet, "fleet", 0, "also list, bill, back up and restart a cluster of -nodes with this many tenants, and with a tenth of them")
	f.StringVar(&o.FleetSteps, "fleet-steps", fleet.StepNames, "what -fleet does, in this order")
	f.StringVar(&o.FleetDir, "fleet-dir", "", "keep the clusters of -fleet in this `directory`, so that the next run need not fill them again")
	f.IntVar(&o.TenantKeys, "tenant-keys", 0, "with -tenants, also write this many keys to each, and compare calls to them with calls to as many keys of one tenant")
	f.DurationVar(&o.Steady, "steady", 0, "also put keys for this long at half of the rate that each server can take, and note the longest waits")
	f.BoolVar(&o.SteadyAlone, "steady-alone", false, "make the load of -steady for Flotilla only")
	f.Float64Var(&o.SteadyRate, "steady-rate", 0, "puts a second of -steady, in place of half of what each server can take")
	f.StringVar(&o.PlotFile, "plot", "", "file for the plot of -steady (.svg or .png) or -neighbours (.svg)")
	f.IntVar(&o.Leases, "leases", 0, "also measure a node that keeps this many leases of 10 s alive, and when leases end")
	f.DurationVar(&o.LeaseTime, "lease-time", 30*time.Second, "for how long the leases of -leases are kept alive while it is measured")
	f.BoolVar(&o.BesidePuts, "beside-puts", false, "also compare puts with a TTL and rate limit checks with plain puts and, if it is installed, a Redis script")
	f.IntVar(&o.TTLKeys, "ttl-keys", 0, "also compare the memory and restart time of this many keys with and without a TTL")
	f.IntVar(&o.TTLExpiry, "ttl-expiry", 0, "also let this many keys expire together, and time their deletion and the expiry of locks")
	f.DurationVar(&o.TTLExpiryAfter, "ttl-expiry-after", time.Minute, "time from the first write of -ttl-expiry to the deadline of all keys")
	f.IntVar(&o.Watchers, "watchers", 0, "also measure this many processes that watch a service of 1,000 instances and a document, beside etcd")
	o.WatchersSteps = []string{"deploy", "scale", "config", "outage"}
	f.Func("watchers-steps", "the `steps` of -watchers (default deploy,scale,config,outage)", func(list string) error {
		o.WatchersSteps = strings.Split(list, ",")
		return nil
	})
	f.Func("clients", "also compare each SDK, each protocol and the CLI with their peers, in the cases that match this `regexp`; . selects all", func(text string) (err error) {
		o.Clients, err = regexp.Compile(text)
		return err
	})
	f.StringVar(&o.Python, "python", "python3", "the Python interpreter for -clients")
	f.IntVar(&o.Waiters, "waiters", 0, "also measure a node on which this many callers wait for one lock, and how it passes from one to the next")
	f.BoolVar(&o.Queues, "queues", false, "also measure how many messages get through a queue, beside NATS JetStream and, if it is installed, Redis")
	f.BoolVar(&o.SQS, "sqs", false, "also measure SQS's protocol with AWS's SDK for Go, beside the API")
	f.StringVar(&o.WorstCases, "worst-cases", "", "also measure a quiet tenant beside the most expensive requests and timers: all, or a list of cases")
	f.IntVar(&o.QueueDepth, "queue-depth", 0, "also measure the cost of a backlog of this many messages, and what a quiet group notices of a busy one")
	f.IntVar(&o.QueueGroups, "queue-groups", 0, "also measure listing this many message groups, and a quiet group beside one with ten times as many messages")
	f.IntVar(&o.Services, "services", 0, "also measure a registry with this many instances of 100 services: how fast a change reaches 1,000 watchers, and its DNS front")
	f.DurationVar(&o.Balancer, "balancer", 0, "also count the failed calls of the HTTP load balancer with a dead zone and with silent instances, for this long in each case")
	f.IntVar(&o.Kubernetes, "kubernetes", 0, "also simulate the etcd load of a Kubernetes cluster with this many nodes on both servers")
	f.DurationVar(&o.KubernetesTime, "kubernetes-time", 30*time.Second, "for how long the load of -kubernetes is measured")
	f.DurationVar(&o.KubernetesSearch, "kubernetes-search", 0, "find the largest cluster that each server holds, beginning with the nodes of -kubernetes; the search stops after this duration")
	f.IntVar(&o.KubernetesStockBytes, "kubernetes-stock-bytes", 1000, "size of the objects that are there before the load of -kubernetes")
	f.StringVar(&o.PlotsDir, "plots", "", "also measure puts and gets by the number of callers, the number of keys and the size of values, and draw them to this directory")
	f.IntVar(&o.PlotsKeys, "plots-keys", 1_000_000, "the largest number of keys of -plots")
	f.StringVar(&o.PlotsFrom, "plots-from", "", "draw -plots from this file, the "+compare.PointsFile+" of an earlier run, and measure nothing")
	f.StringVar(&o.API, "api", harness.APIFlotilla, "what the callers of Flotilla use: its own API by the SDK ("+harness.APIFlotilla+"), or its etcd port by clientv3 ("+harness.APIEtcd+")")
	f.IntVar(&o.Watches, "watches", 0, "also measure how fast events reach this many watches of one prefix, by clientv3 on both")
	f.IntVar(&o.WatchEvents, "watch-events", 200, "writes in a round of -watches")
	f.IntVar(&o.IdleWatches, "idle-watches", 0, "also measure the memory use of this many idle watches")
	f.StringVar(&o.Dir, "dir", "", "directory for the servers' data; default the system's for temporary files")
	f.StringVar(&o.JSONFile, "json", "", "file to write the results to, as JSON")
	f.StringVar(&o.ProfileDir, "profile", "", "directory for CPU profiles, each of 5 s of load that is not measured, and one of the heap with -waiters")
	push.BindFlags(&o.Push, f)
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	var wrongNames, wrongCallers, wrongLoads error
	o.Workloads, wrongNames = harness.ParseWorkloads(names)
	o.Callers, wrongCallers = parseCounts("callers", callers)
	o.NeighbourLoads, wrongLoads = parseCounts("neighbour-loads", loads)
	return o, errors.Join(wrongNames, wrongCallers, wrongLoads, validate(&o), validateClusters(&o), push.Validate(&o.Push, o.Nodes))
}

func validateClusters(o *harness.Options) error {
	switch {
	case o.Scale < 0 || o.Backup < 0 || o.Regions < 0:
		return errors.New("-scale, -backup and -regions cannot be negative")
	case o.Balancer != 0 && (o.Balancer < time.Second || o.Nodes > 1):
		return errors.New("-balancer requires at least 1s, and -nodes 1")
	case o.Clients != nil && (o.Nodes > 1 || o.BeforePath != ""):
		return errors.New("-clients cannot be combined with -nodes 3 or -before")
	case o.Nodes > 1 && (o.BesidePuts || o.TTLKeys > 0 || o.TTLExpiry > 0):
		return errors.New("-beside-puts, -ttl-keys and -ttl-expiry require -nodes 1")
	case !slices.Contains([]string{harness.EndpointAll, harness.EndpointLeader, harness.EndpointFollower}, o.Endpoint):
		return errors.New("-endpoint must be all, leader or follower")
	case o.Endpoint != harness.EndpointAll && (o.Nodes == 1 || o.API != harness.APIEtcd):
		return errors.New("-endpoint requires -nodes 3 -api etcd")
	}
	return nil
}

func validate(o *harness.Options) error {
	var errs []error
	positive := func(name string, n int) {
		if n <= 0 {
			errs = append(errs, fmt.Errorf("-%s must be positive", name))
		}
	}
	positive("value-bytes", o.ValueBytes)
	positive("rounds", o.Rounds)
	positive("slice", int(o.Slice))
	positive("timeout", int(o.Timeout))
	positive("flotilla-clients", o.FlotillaClients)
	positive("etcd-clients", o.EtcdClients)
	positive("watch-events", o.WatchEvents)
	positive("lease-time", int(o.LeaseTime))
	if o.Nodes != 1 && o.Nodes != 3 {
		errs = append(errs, errors.New("-nodes must be 1 or 3"))
	}
	if o.Nodes > 1 && (o.Restart || o.Compaction > 0 || o.Namespaces > 0 || o.Tenants > 0 || o.Neighbours > 0 || o.Leases > 0 || o.Waiters > 0 || o.Watchers > 0 || o.Queues || o.SQS || o.QueueDepth > 0 || o.QueueGroups > 0 || o.Services > 0 || o.Kubernetes > 0 || o.Watches > 0 || o.IdleWatches > 0) {
		errs = append(errs, errors.New("-nodes goes with -workloads alone"))
	}
	if o.PlotsFrom != "" && o.PlotsDir == "" {
		errs = append(errs, errors.New("-plots-from needs -plots, the directory to draw to"))
	}
	if o.PlotsKeys < compare.PlotKeys || o.PlotsKeys > compare.PlotKeysMost {
		errs = append(errs, fmt.Errorf("-plots-keys must be %d to %d", compare.PlotKeys, compare.PlotKeysMost))
	}
	if o.API != harness.APIFlotilla && o.API != harness.APIEtcd {
		errs = append(errs, fmt.Errorf("-api must be %s or %s", harness.APIFlotilla, harness.APIEtcd))
	}
	if len(o.Callers) > 0 && o.Keys < max(harness.RangeKeys, slices.Max(o.Callers)) {
		errs = append(errs, fmt.Errorf("-keys must be at least %d, and a key per caller", harness.RangeKeys))
	}
	if o.ValueBytes > harness.ValuePoolBytes {
		errs = append(errs, fmt.Errorf("-value-bytes must be at most %d", harness.ValuePoolBytes))
	}
	if o.Watches < 0 || o.IdleWatches < 0 {
		errs = append(errs, errors.New("-watches and -idle-watches cannot be negative"))
	}
	for name := range strings.SplitSeq(o.FleetSteps, ",") {
		if !fleet.HasStep(name) {
			errs = append(errs, fmt.Errorf("-fleet-steps has %q, and takes some of %s", name, fleet.StepNames))
		}
	}
	if o.TTLKeys < 0 || o.TTLExpiry < 0 {
		errs = append(errs, errors.New("-ttl-keys and -ttl-expiry cannot be negative"))
	}
	if o.Fleet < 0 {
		errs = append(errs, errors.New("-fleet must not be negative"))
	}
	if o.Namespaces < 0 || o.Tenants < 0 || o.TenantKeys < 0 || o.Neighbours < 0 || o.Steady < 0 || o.SteadyRate < 0 || o.Leases < 0 || o.WarmUp < 0 || o.Pause < 0 || o.GoMaxProcs < 0 {
		errs = append(errs, errors.New("-namespaces, -tenants, -tenant-keys, -neighbours, -steady, -steady-rate, -leases, -warm-up, -pause and -gomaxprocs cannot be negative"))
	}
	if o.Waiters != 0 && (o.Waiters < waiters.Min || o.Waiters > waiters.Max) {
		errs = append(errs, fmt.Errorf("-waiters must be %d to %d", waiters.Min, waiters.Max))
	}
	if o.Services != 0 && (o.Services < services.Count || o.Services > 10*services.Count*services.Count) {
		errs = append(errs, fmt.Errorf("-services must be %d to %d", services.Count, 10*services.Count*services.Count))
	}
	if o.Kubernetes != 0 && (o.Kubernetes < kubernetes.NodesMin || o.Kubernetes > kubernetes.NodesMax) {
		errs = append(errs, fmt.Errorf("-kubernetes must be %d to %d nodes", kubernetes.NodesMin, kubernetes.NodesMax))
	}
	if o.KubernetesTime < time.Second || o.KubernetesTime > time.Hour {
		errs = append(errs, errors.New("-kubernetes-time must be 1s to 1h"))
	}
	if o.KubernetesSearch < 0 {
		errs = append(errs, errors.New("-kubernetes-search cannot be negative"))
	}
	if o.KubernetesSearch > 0 && o.Kubernetes == 0 {
		errs = append(errs, errors.New("-kubernetes-search needs -kubernetes, the number of nodes to begin with"))
	}
	if o.KubernetesStockBytes < 1 || o.KubernetesStockBytes > kubernetes.StockBytesMax {
		errs = append(errs, fmt.Errorf("-kubernetes-stock-bytes must be 1 to %d", kubernetes.StockBytesMax))
	}
	if o.Idle < 0 {
		errs = append(errs, errors.New("-idle cannot be negative"))
	}
	if o.Scrub > 0 && o.Nodes == 1 {
		errs = append(errs, errors.New("-scrub requires -nodes 3"))
	}
	if o.Traces < 0 || o.Traces > 1 {
		errs = append(errs, errors.New("-traces must be from 0 to 1"))
	}
	if o.SyncDelay < 0 || o.SyncDelay > time.Second {
		errs = append(errs, errors.New("-sync-delay must be 0 to 1s"))
	}
	if o.Cgroup != "" && o.MemoryLimit == 0 {
		errs = append(errs, errors.New("-cgroup needs -memory-limit"))
	}
	return errors.Join(errs...)
}

func parseCounts(name, list string) ([]int, error) {
	var counts []int
	for text := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(text))
		if err != nil || n <= 0 {
			return nil, fmt.Errorf("-%s: %q is not a positive number", name, text)
		}
		counts = append(counts, n)
	}
	return counts, nil
}
