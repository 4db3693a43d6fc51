package harness

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The values of -api.
const (
	APIFlotilla = "flotilla"
	APIEtcd     = "etcd"
)

// Options holds the command-line flags.
type Options struct {
	Workloads  []Workload
	Callers    []int
	Keys       int
	ValueBytes int
	Spread     Spread

	Slice, WarmUp, Pause time.Duration
	Rounds               int
	Timeout              time.Duration

	FlotillaClients, EtcdClients int
	FlotillaPath, EtcdPath       string
	BeforePath                   string
	Traces                       float64
	Scrub                        time.Duration
	GoMaxProcs                   int
	MemoryLimit                  ByteSize
	Cgroup                       string
	SyncDelay                    time.Duration
	Pin                          bool

	Nodes         int
	Restart       bool
	Idle          time.Duration
	Namespaces    int
	Leases        int
	Compaction    int
	Events        int
	LeaseTime     time.Duration
	Watchers      int
	WatchersSteps []string
	Waiters       int
	Queues        bool
	SQS           bool
	QueueDepth    int
	QueueGroups   int
	WorstCases    string
	Services      int
	Balancer      time.Duration
	Tenants       int
	Fleet         int
	FleetDir      string
	FleetSteps    string
	TenantKeys    int
	Neighbours    time.Duration
	Steady        time.Duration
	SteadyRate    float64
	SteadyAlone   bool

	// Clients selects the cases of -clients by name. It is nil without that flag.
	Clients *regexp.Regexp
	Python  string

	BesidePuts         bool
	TTLKeys, TTLExpiry int
	TTLExpiryAfter     time.Duration

	NeighbourLoads  []int
	NeighbourWrites uint64

	Push          PushOptions
	Endpoint      string
	Scale, Backup int
	Failover      bool
	Regions       time.Duration

	Kubernetes           int
	KubernetesTime       time.Duration
	KubernetesSearch     time.Duration
	KubernetesStockBytes int

	API                               string
	Watches, WatchEvents, IdleWatches int

	PlotsDir, PlotsFrom string
	PlotsKeys           int

	Dir, JSONFile, ProfileDir, PlotFile string
}

// Other returns the name of the server that Flotilla is compared with.
func (o *Options) Other() string {
	if o.BeforePath != "" {
		return "before"
	}
	return "etcd"
}

// Compares reports whether the run measures a second server for comparison with Flotilla.
func (o *Options) Compares() bool {
	return len(o.Workloads) > 0 || o.Restart || o.Watches > 0 || o.IdleWatches > 0 || o.Steady > 0
}

// ParseWorkloads parses the value of -workloads.
func ParseWorkloads(list string) ([]Workload, error) {
	if list == "" || list == "none" {
		return nil, nil
	}
	var chosen []Workload
	for name := range strings.SplitSeq(list, ",") {
		i := slices.IndexFunc(workloads(), func(w Workload) bool { return w.Name == strings.TrimSpace(name) })
		if i < 0 {
			return nil, fmt.Errorf("-workloads: there is no %q, only %s,%s", name, WorkloadNames(false), WorkloadNames(true))
		}
		chosen = append(chosen, workloads()[i])
	}
	return chosen, nil
}

// ByteSize is a number of bytes, written like 1.8GB or 512MiB.
type ByteSize int64

// byteUnits lists the suffixes of a ByteSize. Longer suffixes come first, so that MB matches before B.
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

// String formats the size in megabytes.
func (s *ByteSize) String() string { return Megabytes(int64(*s)) }

// Set implements flag.Value.
func (s *ByteSize) Set(text string) error {
	for _, unit := range byteUnits() {
		digits, ok := strings.CutSuffix(text, unit.suffix)
		if !ok {
			continue
		}
		n, err := strconv.ParseFloat(strings.TrimSpace(digits), 64)
		if err != nil || n < 0 || n*unit.bytes > 1<<60 {
			return fmt.Errorf("%q is not a size such as 1.8GB or 512MiB", text)
		}
		*s = ByteSize(n * unit.bytes)
		return nil
	}
	return nil
}

// PushOptions configures -push.
type PushOptions struct {
	Steps                           []string
	During                          time.Duration
	Rate, Concurrency, Broken, Idle int
}
