package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The values of -api.
const (
	apiFlotilla = "flotilla"
	apiEtcd     = "etcd"
)

// options are what the command line asks for.
type options struct {
	workloads  []workload
	callers    []int
	keys       int
	valueBytes int
	spread     spread

	slice, warmUp, pause time.Duration
	rounds               int
	timeout              time.Duration

	flotillaClients, etcdClients int
	flotillaPath, etcdPath       string
	beforePath                   string
	traces                       float64
	scrub                        time.Duration
	goMaxProcs                   int
	memoryLimit                  byteSize
	cgroup                       string
	syncDelay                    time.Duration
	pin                          bool

	nodes       int
	restart     bool
	idle        time.Duration
	namespaces  int
	leases      int
	compaction  int
	events      int
	leaseTime   time.Duration
	waiters     int
	queues      bool
	sqs         bool
	queueDepth  int
	worstCases  string
	services    int
	tenants     int
	fleet       int
	fleetDir    string
	fleetSteps  string
	tenantKeys  int
	neighbours  time.Duration
	steady      time.Duration
	steadyRate  float64
	steadyAlone bool

	besidePuts         bool
	ttlKeys, ttlExpiry int
	ttlExpiryAfter     time.Duration

	neighbourLoads  []int
	neighbourWrites uint64

	push          pushOptions
	endpoint      string
	scale, backup int
	failover      bool
	regions       time.Duration

	kubernetes           int
	kubernetesTime       time.Duration
	kubernetesSearch     time.Duration
	kubernetesStockBytes int

	api                               string
	watches, watchEvents, idleWatches int

	plotsDir, plotsFrom string
	plotsKeys           int

	dir, jsonFile, profileDir, plotFile string
}

func parseOptions(args []string, usage io.Writer) (options, error) {
	o := options{spread: spreadEven}
	var names, callers, loads string
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.SetOutput(usage)
	f.StringVar(&names, "workloads", workloadNames(false), "what to measure, by comma; none for nothing. "+workloadNames(true)+" are measured only when they are named: all would take a third longer")
	f.StringVar(&callers, "callers", "1,64,256,1024", "concurrent callers, by comma")
	f.IntVar(&o.keys, "keys", 100_000, "keys to preload, over which the load is spread")
	f.IntVar(&o.valueBytes, "value-bytes", 256, "size of the values")
	f.Var(&o.spread, "spread", "how the load is spread over the keys: even; skewed, so that few keys get most of the calls; or growing: writes create keys behind the last one, and reads mostly ask for the newest")
	f.DurationVar(&o.slice, "slice", time.Second, "how long one server is under load before the other one is")
	f.DurationVar(&o.warmUp, "warm-up", 300*time.Millisecond, "load that is not measured, before the first slice")
	f.DurationVar(&o.pause, "pause", 200*time.Millisecond, "for how long a server has to be at rest after its slice, so that it does not run into the next")
	f.IntVar(&o.rounds, "rounds", 3, "slices of each server")
	f.DurationVar(&o.timeout, "timeout", 30*time.Minute, "bound of the whole run")
	f.IntVar(&o.nodes, "nodes", 1, "nodes of Flotilla, and members of etcd, which replicate everything: 1 or 3")
	f.IntVar(&o.flotillaClients, "flotilla-clients", 1, "flotilla.Clients, thus connections, that the callers share")
	f.IntVar(&o.etcdClients, "etcd-clients", 1, "clientv3.Clients, thus connections, that the callers share")
	f.StringVar(&o.flotillaPath, "flotilla", "", "binary to measure; built from this tree if empty")
	f.StringVar(&o.etcdPath, "etcd", "", "binary to measure; built from the version in go.mod if empty")
	f.StringVar(&o.beforePath, "before", "", "binary of another version of Flotilla, which is measured in the place of etcd")
	f.Float64Var(&o.traces, "traces", 0, "have Flotilla trace so many of its calls, from 0 to 1, and measure it beside itself without traces, or beside -before")
	f.DurationVar(&o.scrub, "scrub", 0, "with -nodes 3, scrub at this interval, and compare with the same binary before its first scrub")
	f.IntVar(&o.goMaxProcs, "gomaxprocs", 0, "GOMAXPROCS of the servers; 0 leaves it to Go")
	f.Var(&o.memoryLimit, "memory-limit", "GOMEMLIMIT of the servers, such as 1.8GB; also the limit of their -cgroup")
	f.StringVar(&o.cgroup, "cgroup", "", "directory of a cgroup (v1 memory or v2) in which to make one per server")
	f.DurationVar(&o.syncDelay, "sync-delay", 0, "hold up each sync to disk of the servers for so long, such as 2ms, as the volumes of clouds do")
	f.BoolVar(&o.pin, "pin", false, "run the servers on one CPU and the clients on the others, so that the clients can saturate a server")
	f.DurationVar(&o.idle, "idle", 0, "also measure the CPU and memory of empty servers for this long")
	f.StringVar(&o.endpoint, "endpoint", endpointAll, "with -nodes 3 -api etcd, the members that clients connect to: all, or the initial leader or a follower")
	f.IntVar(&o.scale, "scale", 0, "also compare the CPU per put of nine nodes with 64 shards and three nodes with 16, at this many puts per second")
	f.IntVar(&o.backup, "backup", 0, "also compare the latency of this many puts per second with and without a backup of -keys")
	f.BoolVar(&o.failover, "failover", false, "also kill the leader of an idle shard -rounds times, and time the election, a schedule and a lease")
	f.DurationVar(&o.regions, "regions", 0, "also measure the latency of puts and gets from each of three regions, for this long in each case")
	f.BoolVar(&o.restart, "restart", false, "kill -9 the preloaded servers at the end and time how soon they serve again")
	f.IntVar(&o.events, "events", 0, "also measure what a quiet tenant notices of a control plane that lists so many events each second")
	f.IntVar(&o.compaction, "compaction", 0, "also measure a node with so many namespaces that are each compacted by their own caller, under load")
	f.IntVar(&o.namespaces, "namespaces", 0, "also measure a node with so many namespaces of 10 keys")
	f.IntVar(&o.tenants, "tenants", 0, "also measure a node with so many tenants, each with a namespace and a key")
	f.DurationVar(&o.neighbours, "neighbours", 0, "also measure a quiet tenant next to three noisy ones, for this long in each case")
	f.Uint64Var(&o.neighbourWrites, "neighbour-writes", floodLimit, "rate limit of the tenant that attempts 20,000 writes per second in -neighbours")
	f.StringVar(&loads, "neighbour-loads", "100", "comma-separated loads for -neighbours, in percent of the standard number of callers and watches")
	f.IntVar(&o.fleet, "fleet", 0, "also list, bill, back up and restart a cluster of -nodes with so many tenants, and with a tenth of them")
	f.StringVar(&o.fleetSteps, "fleet-steps", fleetStepNames, "what -fleet does, in this order")
	f.StringVar(&o.fleetDir, "fleet-dir", "", "keep the clusters of -fleet in this `directory`, so that the next run need not fill them again")
	f.IntVar(&o.tenantKeys, "tenant-keys", 0, "with -tenants, also write so many keys to each, and compare calls to them with calls to as many keys of one tenant")
	f.DurationVar(&o.steady, "steady", 0, "also put keys for so long at half of the rate that each server can take, and note the longest waits")
	f.BoolVar(&o.steadyAlone, "steady-alone", false, "make the load of -steady for Flotilla only")
	f.Float64Var(&o.steadyRate, "steady-rate", 0, "puts a second of -steady, in place of half of what each server can take")
	f.StringVar(&o.plotFile, "plot", "", "file for the plot of -steady (.svg or .png) or -neighbours (.svg)")
	f.IntVar(&o.leases, "leases", 0, "also measure a node that keeps so many leases of 10 s alive, and when leases end")
	f.DurationVar(&o.leaseTime, "lease-time", 30*time.Second, "for how long the leases of -leases are kept alive while it is measured")
	f.BoolVar(&o.besidePuts, "beside-puts", false, "also compare puts with a TTL and rate limit checks with plain puts and, if it is installed, a Redis script")
	f.IntVar(&o.ttlKeys, "ttl-keys", 0, "also compare the memory and restart time of this many keys with and without a TTL")
	f.IntVar(&o.ttlExpiry, "ttl-expiry", 0, "also let this many keys expire together, and time their deletion and the expiry of locks")
	f.DurationVar(&o.ttlExpiryAfter, "ttl-expiry-after", time.Minute, "time from the first write of -ttl-expiry to the deadline of all keys")
	f.IntVar(&o.waiters, "waiters", 0, "also measure a node on which so many wait for one lock, and how it passes from one to the next")
	f.BoolVar(&o.queues, "queues", false, "also measure how many messages get through a queue, beside NATS JetStream and, if it is installed, Redis")
	f.BoolVar(&o.sqs, "sqs", false, "also measure SQS's protocol with AWS's SDK for Go, beside the API")
	f.StringVar(&o.worstCases, "worst-cases", "", "also measure a quiet tenant beside the most expensive requests and timers: all, or a list of cases")
	f.IntVar(&o.queueDepth, "queue-depth", 0, "also measure what it costs that so many messages wait in a queue, and what a quiet group notices of a busy one")
	f.IntVar(&o.services, "services", 0, "also measure a registry with so many instances of 100 services: how fast a change reaches 1,000 watchers, and its DNS front")
	f.IntVar(&o.kubernetes, "kubernetes", 0, "also put the storage load of a Kubernetes cluster of so many nodes on the etcd port of both")
	f.DurationVar(&o.kubernetesTime, "kubernetes-time", 30*time.Second, "for how long the load of -kubernetes is measured")
	f.DurationVar(&o.kubernetesSearch, "kubernetes-search", 0, "find the largest cluster that each server holds, beginning with the nodes of -kubernetes; after so long no further one is tried")
	f.IntVar(&o.kubernetesStockBytes, "kubernetes-stock-bytes", 1000, "size of the objects that are there before the load of -kubernetes")
	f.StringVar(&o.plotsDir, "plots", "", "also measure puts and gets by the number of callers, the number of keys and the size of values, and draw them to this directory")
	f.IntVar(&o.plotsKeys, "plots-keys", 1_000_000, "the largest number of keys of -plots")
	f.StringVar(&o.plotsFrom, "plots-from", "", "draw -plots from this file, the "+pointsFile+" of an earlier run, and measure nothing")
	f.StringVar(&o.api, "api", apiFlotilla, "what the callers of Flotilla use: its own API by the SDK ("+apiFlotilla+"), or its etcd port by clientv3 ("+apiEtcd+")")
	f.IntVar(&o.watches, "watches", 0, "also measure how fast events reach so many watches of one prefix, by clientv3 on both")
	f.IntVar(&o.watchEvents, "watch-events", 200, "writes in a round of -watches")
	f.IntVar(&o.idleWatches, "idle-watches", 0, "also note the memory of so many watches of keys that nobody writes")
	f.StringVar(&o.dir, "dir", "", "directory for the servers' data; default the system's for temporary files")
	f.StringVar(&o.jsonFile, "json", "", "file to write the results to, as JSON")
	f.StringVar(&o.profileDir, "profile", "", "directory for CPU profiles, each of 5 s of load that is not measured, and one of the heap with -waiters")
	o.push.bind(f)
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	var wrongNames, wrongCallers, wrongLoads error
	o.workloads, wrongNames = parseWorkloads(names)
	o.callers, wrongCallers = parseCounts("callers", callers)
	o.neighbourLoads, wrongLoads = parseCounts("neighbour-loads", loads)
	return o, errors.Join(wrongNames, wrongCallers, wrongLoads, o.validate(), o.validateClusters(), o.push.validate(o.nodes))
}

func (o *options) validateClusters() error {
	switch {
	case o.scale < 0 || o.backup < 0 || o.regions < 0:
		return errors.New("-scale, -backup and -regions cannot be negative")
	case o.nodes > 1 && (o.besidePuts || o.ttlKeys > 0 || o.ttlExpiry > 0):
		return errors.New("-beside-puts, -ttl-keys and -ttl-expiry require -nodes 1")
	case !slices.Contains([]string{endpointAll, endpointLeader, endpointFollower}, o.endpoint):
		return errors.New("-endpoint must be all, leader or follower")
	case o.endpoint != endpointAll && (o.nodes == 1 || o.api != apiEtcd):
		return errors.New("-endpoint requires -nodes 3 -api etcd")
	}
	return nil
}

func (o *options) validate() error {
	var errs []error
	positive := func(name string, n int) {
		if n <= 0 {
			errs = append(errs, fmt.Errorf("-%s must be positive", name))
		}
	}
	positive("value-bytes", o.valueBytes)
	positive("rounds", o.rounds)
	positive("slice", int(o.slice))
	positive("timeout", int(o.timeout))
	positive("flotilla-clients", o.flotillaClients)
	positive("etcd-clients", o.etcdClients)
	positive("watch-events", o.watchEvents)
	positive("lease-time", int(o.leaseTime))
	if o.nodes != 1 && o.nodes != 3 {
		errs = append(errs, errors.New("-nodes must be 1 or 3"))
	}
	if o.nodes > 1 && (o.restart || o.compaction > 0 || o.namespaces > 0 || o.tenants > 0 || o.neighbours > 0 || o.leases > 0 || o.waiters > 0 || o.queues || o.sqs || o.queueDepth > 0 || o.services > 0 || o.kubernetes > 0 || o.watches > 0 || o.idleWatches > 0) {
		errs = append(errs, errors.New("-nodes goes with -workloads alone"))
	}
	if o.plotsFrom != "" && o.plotsDir == "" {
		errs = append(errs, errors.New("-plots-from needs -plots, the directory to draw to"))
	}
	if o.plotsKeys < plotKeys || o.plotsKeys > plotKeysMost {
		errs = append(errs, fmt.Errorf("-plots-keys must be %d to %d", plotKeys, plotKeysMost))
	}
	if o.api != apiFlotilla && o.api != apiEtcd {
		errs = append(errs, fmt.Errorf("-api must be %s or %s", apiFlotilla, apiEtcd))
	}
	if len(o.callers) > 0 && o.keys < max(rangeKeys, slices.Max(o.callers)) {
		errs = append(errs, fmt.Errorf("-keys must be at least %d, and a key per caller", rangeKeys))
	}
	if o.valueBytes > valuePoolBytes {
		errs = append(errs, fmt.Errorf("-value-bytes must be at most %d", valuePoolBytes))
	}
	if o.watches < 0 || o.idleWatches < 0 {
		errs = append(errs, errors.New("-watches and -idle-watches cannot be negative"))
	}
	for name := range strings.SplitSeq(o.fleetSteps, ",") {
		if fleetSteps()[name] == nil {
			errs = append(errs, fmt.Errorf("-fleet-steps has %q, and takes some of %s", name, fleetStepNames))
		}
	}
	if o.ttlKeys < 0 || o.ttlExpiry < 0 {
		errs = append(errs, errors.New("-ttl-keys and -ttl-expiry cannot be negative"))
	}
	if o.fleet < 0 {
		errs = append(errs, errors.New("-fleet must not be negative"))
	}
	if o.namespaces < 0 || o.tenants < 0 || o.tenantKeys < 0 || o.neighbours < 0 || o.steady < 0 || o.steadyRate < 0 || o.leases < 0 || o.warmUp < 0 || o.pause < 0 || o.goMaxProcs < 0 {
		errs = append(errs, errors.New("-namespaces, -tenants, -tenant-keys, -neighbours, -steady, -steady-rate, -leases, -warm-up, -pause and -gomaxprocs cannot be negative"))
	}
	if o.waiters != 0 && (o.waiters < waitersMin || o.waiters > waitersMax) {
		errs = append(errs, fmt.Errorf("-waiters must be %d to %d", waitersMin, waitersMax))
	}
	if o.services != 0 && (o.services < services || o.services > 10*services*services) {
		errs = append(errs, fmt.Errorf("-services must be %d to %d", services, 10*services*services))
	}
	if o.kubernetes != 0 && (o.kubernetes < kubernetesMin || o.kubernetes > kubernetesMax) {
		errs = append(errs, fmt.Errorf("-kubernetes must be %d to %d nodes", kubernetesMin, kubernetesMax))
	}
	if o.kubernetesTime < time.Second || o.kubernetesTime > time.Hour {
		errs = append(errs, errors.New("-kubernetes-time must be 1s to 1h"))
	}
	if o.kubernetesSearch < 0 {
		errs = append(errs, errors.New("-kubernetes-search cannot be negative"))
	}
	if o.kubernetesSearch > 0 && o.kubernetes == 0 {
		errs = append(errs, errors.New("-kubernetes-search needs -kubernetes, the number of nodes to begin with"))
	}
	if o.kubernetesStockBytes < 1 || o.kubernetesStockBytes > stockBytesMax {
		errs = append(errs, fmt.Errorf("-kubernetes-stock-bytes must be 1 to %d", stockBytesMax))
	}
	if o.idle < 0 {
		errs = append(errs, errors.New("-idle cannot be negative"))
	}
	if o.scrub > 0 && o.nodes == 1 {
		errs = append(errs, errors.New("-scrub requires -nodes 3"))
	}
	if o.traces < 0 || o.traces > 1 {
		errs = append(errs, errors.New("-traces must be from 0 to 1"))
	}
	if o.syncDelay < 0 || o.syncDelay > time.Second {
		errs = append(errs, errors.New("-sync-delay must be 0 to 1s"))
	}
	if o.cgroup != "" && o.memoryLimit == 0 {
		errs = append(errs, errors.New("-cgroup needs -memory-limit"))
	}
	return errors.Join(errs...)
}

// other is what Flotilla is measured beside.
func (o *options) other() string {
	if o.beforePath != "" {
		return "before"
	}
	return "etcd"
}

// compares is whether that one is measured too.
func (o *options) compares() bool {
	return len(o.workloads) > 0 || o.restart || o.watches > 0 || o.idleWatches > 0 || o.steady > 0
}

func parseWorkloads(list string) ([]workload, error) {
	if list == "" || list == "none" {
		return nil, nil
	}
	var chosen []workload
	for name := range strings.SplitSeq(list, ",") {
		i := slices.IndexFunc(workloads(), func(w workload) bool { return w.name == strings.TrimSpace(name) })
		if i < 0 {
			return nil, fmt.Errorf("-workloads: there is no %q, only %s,%s", name, workloadNames(false), workloadNames(true))
		}
		chosen = append(chosen, workloads()[i])
	}
	return chosen, nil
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

// byteSize is a number of bytes, written like 1.8GB or 512MiB.
type byteSize int64

// byteUnits are the suffixes of a byteSize, each before the ones it ends in.
func byteUnits() []byteUnit {
	return []byteUnit{
		{"GiB", 1 << 30},
		{"MiB", 1 << 20},
		{"KiB", 1 << 10},
		{"GB", 1e9},
		{"MB", 1e6},
		{"KB", 1e3},
		{"B", 1},
		{"", 1},
	}
}

type byteUnit struct {
	suffix string
	bytes  float64
}

// String is the size in the largest unit of a thousand that it fills.
func (s *byteSize) String() string { return megabytes(int64(*s)) }

// Set implements flag.Value.
func (s *byteSize) Set(text string) error {
	for _, unit := range byteUnits() {
		digits, ok := strings.CutSuffix(text, unit.suffix)
		if !ok {
			continue
		}
		n, err := strconv.ParseFloat(strings.TrimSpace(digits), 64)
		if err != nil || n < 0 || n*unit.bytes > 1<<60 {
			return fmt.Errorf("%q is not a size such as 1.8GB or 512MiB", text)
		}
		*s = byteSize(n * unit.bytes)
		return nil
	}
	return nil
}
