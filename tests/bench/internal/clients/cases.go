package clients

import (
	"fmt"
	"strings"
)

// The clients that are measured.
const (
	goSDK       = "go"
	typeScript  = "typescript"
	python      = "python"
	plainHTTP   = "http"
	etcdPort    = "etcd-port"
	sqsPort     = "sqs-port"
	commandLine = "cli"
)

// The sizes of values and messages.
const small, large = 256, 1_000_000

// A load describes the work of one slice. README.md explains the workloads.
type load struct {
	Workload string `json:"workload"`
	Callers  int    `json:"callers"`
	// Bytes is the size of each value or message.
	Bytes int `json:"bytes"`
	// Size is the number of keys, messages or watches, for the workloads that need one.
	Size int `json:"size"`
	// Clients is the number of clients that the callers share. 0 means one. Only the drivers in Go support more.
	Clients int `json:"clients,omitzero"`
}

// A benchCase is one row of the table.
type benchCase struct {
	client, peer string
	load
	// bare is set if a minimal HTTP client is measured too, which shows how fast any client could be.
	bare bool
}

// name returns the text that -clients is matched against, such as "python get callers=16 bytes=256".
func (c benchCase) name() string {
	parts := []string{c.client, c.Workload, fmt.Sprintf("callers=%d", c.Callers), fmt.Sprintf("bytes=%d", c.Bytes)}
	if c.Size > 0 {
		parts = append(parts, fmt.Sprintf("size=%d", c.Size))
	}
	if c.Clients > 0 {
		parts = append(parts, fmt.Sprintf("clients=%d", c.Clients))
	}
	return strings.Join(parts, " ")
}

// allCases lists the cases, grouped by client. With a slow disk, the cases that sync for each message have fewer messages.
func allCases(slowDisk bool) (cases []benchCase) {
	add := func(client, peer string, bare bool, loads ...[]load) {
		for _, group := range loads {
			for _, l := range group {
				cases = append(cases, benchCase{client, peer, l, bare})
			}
		}
	}
	const many = 64
	add(goSDK, "clientv3", false, keyLoads(many), rangeLoads(), each(many, "txn", "lock"), watchLoads(),
		[]load{{Workload: "lock-one", Callers: many, Bytes: small}})
	add(goSDK, "go-redis", true, each(many, "ratelimit", "pairs"), wakeLoad())
	add(goSDK, "go-redis", false, []load{
		{Workload: "pairs", Callers: many, Bytes: small, Size: 100_000}, {Workload: "pairs", Callers: many, Bytes: small, Size: 1_000_000},
	})
	add(goSDK, "clientv3", true, []load{
		{Workload: "get", Callers: 256, Bytes: small, Clients: 256}, {Workload: "put", Callers: 256, Bytes: small, Clients: 256},
	})

	for _, sdk := range []struct {
		client, etcdPeer, redisPeer, queuePeer string
		many                                   int
	}{{typeScript, "etcd3", "ioredis", "BullMQ", many}, {python, "python-etcd3", "redis-py", "redis-py", 16}} {
		add(sdk.client, sdk.etcdPeer, true, keyLoads(sdk.many))
		add(sdk.client, sdk.etcdPeer, false, rangeLoads(), each(sdk.many, "txn", "lock"), watchLoads())
		add(sdk.client, sdk.redisPeer, true, each(sdk.many, "ratelimit"))
		add(sdk.client, sdk.queuePeer, true, each(sdk.many, "send"))
		add(sdk.client, sdk.queuePeer, sdk.client == python, drainLoads(slowDisk), wakeLoad())
	}
	add(python, "redis-py", true, []load{{Workload: "get-async", Callers: many, Bytes: small}, {Workload: "put-async", Callers: many, Bytes: small}})

	add(plainHTTP, "etcd gateway", false, keyLoads(many), rangeLoads(), each(many, "txn", "lock"))
	add(etcdPort, "clientv3", false, keyLoads(many), rangeLoads(), each(many, "txn", "lock"), watchLoads())
	add(sqsPort, "go-redis", true, []load{
		{Workload: "batches", Callers: 1, Bytes: small, Size: 1}, {Workload: "batches", Callers: many, Bytes: small, Size: 10},
	})
	add(commandLine, "etcdctl", true, []load{{Workload: "get", Callers: 1, Bytes: small}, {Workload: "put", Callers: 1, Bytes: small}})
	return cases
}

// each returns the workloads with one caller and with many.
func each(many int, workloads ...string) (loads []load) {
	for _, workload := range workloads {
		loads = append(loads, load{Workload: workload, Callers: 1, Bytes: small}, load{Workload: workload, Callers: many, Bytes: small})
	}
	return loads
}

func keyLoads(many int) []load {
	return append(each(many, "get", "put"), load{Workload: "get", Callers: 1, Bytes: large}, load{Workload: "put", Callers: 1, Bytes: large})
}

func rangeLoads() []load {
	return []load{{Workload: "range", Callers: 1, Bytes: small, Size: 100}, {Workload: "range", Callers: 1, Bytes: small, Size: 10_000}}
}

func watchLoads() []load {
	return []load{{Workload: "watch", Callers: 1, Bytes: small, Size: 1}, {Workload: "watch", Callers: 1, Bytes: small, Size: 50}}
}

func drainLoads(slowDisk bool) []load {
	loads := []load{
		{Workload: "drain", Callers: 1, Bytes: small, Size: 1000},
		{Workload: "drain", Callers: 10, Bytes: small, Size: 4000},
		{Workload: "drain", Callers: 64, Bytes: small, Size: 8000},
	}
	if slowDisk {
		loads[0].Size, loads[1].Size, loads[2].Size = 100, 1000, 4000
	}
	return loads
}

func wakeLoad() []load { return []load{{Workload: "wake", Callers: 1, Bytes: small, Size: 50}} }
