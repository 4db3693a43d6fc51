package clients

import (
	"fmt"
	"strings"
)

// The clients that are measured.
const (
	typeScript  = "typescript"
	python      = "python"
	commandLine = "cli"
)

// A load describes the work of one slice. README.md explains the workloads.
type load struct {
	Workload string `json:"workload"`
	Callers  int    `json:"callers"`
	// Bytes is the size of each value or message.
	Bytes int `json:"bytes"`
	// Size is the number of keys or messages, for the workloads that have a fixed amount of work.
	Size int `json:"size"`
}

// A benchCase is one row of the table.
type benchCase struct {
	client, peer string
	load
	// bare is set if the standard library's HTTP client is measured too, which shows how fast any SDK could be.
	bare bool
}

// name returns the text that -clients is matched against, such as "python get callers=16 bytes=256".
func (c benchCase) name() string {
	parts := []string{c.client, c.Workload, fmt.Sprintf("callers=%d", c.Callers), fmt.Sprintf("bytes=%d", c.Bytes)}
	if c.Size > 0 {
		parts = append(parts, fmt.Sprintf("size=%d", c.Size))
	}
	return strings.Join(parts, " ")
}

// allCases lists the cases, grouped by client.
func allCases() []benchCase {
	const small, large = 256, 1_000_000
	var cases []benchCase
	for _, sdk := range []struct {
		client, keysPeer, queuePeer string
		many                        int
	}{{typeScript, "etcd3", "BullMQ", 64}, {python, "python-etcd3", "redis-py", 16}} {
		for _, workload := range []string{"get", "put"} {
			cases = append(cases,
				benchCase{sdk.client, sdk.keysPeer, load{workload, 1, small, 0}, true},
				benchCase{sdk.client, sdk.keysPeer, load{workload, sdk.many, small, 0}, true},
				benchCase{sdk.client, sdk.keysPeer, load{workload, 1, large, 0}, true})
		}
		cases = append(cases,
			benchCase{sdk.client, sdk.keysPeer, load{"range", 1, small, 100}, false},
			benchCase{sdk.client, sdk.keysPeer, load{"range", 1, small, 10_000}, false},
			benchCase{sdk.client, sdk.keysPeer, load{"lock", 1, small, 0}, false},
			benchCase{sdk.client, sdk.keysPeer, load{"lock", sdk.many, small, 0}, false},
			benchCase{sdk.client, sdk.queuePeer, load{"send", 1, small, 0}, true},
			benchCase{sdk.client, sdk.queuePeer, load{"send", sdk.many, small, 0}, true},
			benchCase{sdk.client, sdk.queuePeer, load{"drain", 1, small, 1000}, false},
			benchCase{sdk.client, sdk.queuePeer, load{"drain", 10, small, 4000}, false},
			benchCase{sdk.client, sdk.queuePeer, load{"drain", 64, small, 8000}, false},
			benchCase{sdk.client, sdk.queuePeer, load{"wake", 1, small, 100}, false})
	}
	return append(cases,
		benchCase{python, "redis-py", load{"get-async", 64, small, 0}, false},
		benchCase{python, "redis-py", load{"put-async", 64, small, 0}, false},
		benchCase{commandLine, "etcdctl", load{"get", 1, small, 0}, false},
		benchCase{commandLine, "etcdctl", load{"put", 1, small, 0}, false})
}
