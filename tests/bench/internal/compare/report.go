package compare

import (
	"fmt"
	"io"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// comparison holds both servers' results for one workload at one concurrency level.
type comparison struct {
	Workload string `json:"workload"`
	Callers  int    `json:"callers"`
	// Keys is the number of preloaded keys.
	Keys       int `json:"keys"`
	ValueBytes int `json:"value_bytes"`
	harness.Both[harness.Result]
}

// footprint is a server's memory and disk use.
type footprint struct {
	harness.Memory
	// Disk is the total size of the server's files.
	Disk int64 `json:"disk_bytes"`
}

// memoryRow holds the footprints of both servers at one point in the run.
type memoryRow struct {
	Moment string `json:"moment"`
	harness.Both[footprint]
}

// restarted describes a server's restart after kill -9.
type restarted struct {
	// Seconds is the time from the start of the process to its first response.
	Seconds float64        `json:"seconds"`
	Memory  harness.Memory `json:"memory"`
}

// printComparison prints the speed, memory and restart results.
func (r *report) printComparison(out io.Writer, o harness.Options) {
	fmt.Fprintf(out, "\n%s\n%d CPUs, %s; %s keys of %d B, spread %s; %d slices of %s each, alternating\n",
		r.Command, r.CPUs, r.GoVersion, harness.Thousands(float64(o.Keys)), o.ValueBytes, o.Spread, o.Rounds, o.Slice)
	if len(r.Comparison) > 0 {
		fmt.Fprintln(out, "CPU is in % of one core: the server's + its client's in this process.")
		fmt.Fprintln(out)
		speedTable(r.Comparison).Beside(o.Other()).Print(out)
		if waits := waitTable(r.Comparison); len(waits.Rows) > 1 {
			fmt.Fprintln(out)
			waits.Beside(o.Other()).Print(out)
		}
	}
	if r.Steady != nil {
		r.printSteady(out, o.Other())
	}
	if r.Watch != nil {
		fmt.Fprintln(out)
		watchTable(*r.Watch).Beside(o.Other()).Print(out)
	}
	fmt.Fprintln(out)
	memoryTable(r.Memory).Beside(o.Other()).Print(out)
	if r.Restart != nil {
		fmt.Fprintln(out)
		restartTable(*r.Restart).Beside(o.Other()).Print(out)
	}
}

func speedTable(rows []comparison) harness.Table {
	var t harness.Table
	t.Row("workload", "callers", "flotilla op/s", "p50", "p99", "CPU", "RSS",
		"etcd op/s", "p50", "p99", "CPU", "RSS", "flotilla/etcd", "p50", "p99")
	for _, row := range rows {
		cells := []string{row.Workload, fmt.Sprint(row.Callers)}
		for _, s := range row.List() {
			cells = append(cells, harness.Thousands(s.OpsPerSecond), harness.Latency(s.P50), harness.Latency(s.P99),
				fmt.Sprintf("%.0f+%.0f", 100*s.ServerCPU, 100*s.ClientCPU), harness.Megabytes(s.Memory.RSS))
		}
		cells = append(cells, harness.Ratio(row.Flotilla.OpsPerSecond, row.Etcd.OpsPerSecond),
			harness.Ratio(float64(row.Flotilla.P50), float64(row.Etcd.P50)),
			harness.Ratio(float64(row.Flotilla.P99), float64(row.Etcd.P99)))
		t.Row(cells...)
	}
	return t
}

// waitTable shows how fairly callers waited for the contended lock. Each server's last column is the median over the measurement
// intervals.
func waitTable(rows []comparison) harness.Table {
	var t harness.Table
	t.Row("waits for the lock", "callers", "flotilla mean", "longest", "longest/mean", "of a slice",
		"etcd mean", "longest", "longest/mean", "of a slice")
	for _, row := range rows {
		if row.Flotilla.Waits == nil || row.Etcd.Waits == nil {
			continue
		}
		cells := []string{row.Workload, fmt.Sprint(row.Callers)}
		for _, s := range row.List() {
			cells = append(cells, harness.Latency(s.Waits.Mean), harness.Latency(s.Waits.Longest),
				harness.Ratio(float64(s.Waits.Longest), float64(s.Waits.Mean)), fmt.Sprintf("%.2f", harness.Median(s.Waits.Rounds)))
		}
		t.Row(cells...)
	}
	return t
}

func memoryTable(rows []memoryRow) harness.Table {
	var t harness.Table
	t.Row("memory", "flotilla RSS", "anon", "peak", "disk", "etcd RSS", "anon", "peak", "disk", "flotilla/etcd RSS", "anon")
	for _, row := range rows {
		cells := []string{row.Moment}
		for _, s := range row.List() {
			cells = append(cells, harness.Megabytes(s.RSS), harness.Megabytes(s.Anon), harness.Megabytes(s.Peak), harness.Megabytes(s.Disk))
		}
		cells = append(cells, harness.Ratio(float64(row.Flotilla.RSS), float64(row.Etcd.RSS)),
			harness.Ratio(float64(row.Flotilla.Anon), float64(row.Etcd.Anon)))
		t.Row(cells...)
	}
	return t
}

func restartTable(r harness.Both[restarted]) harness.Table {
	var t harness.Table
	t.Row("after kill -9", "serves after", "RSS", "anon", "peak")
	for i, s := range r.List() {
		t.Row([]string{"flotilla", "etcd"}[i], fmt.Sprintf("%.2f s", s.Seconds),
			harness.Megabytes(s.Memory.RSS), harness.Megabytes(s.Memory.Anon), harness.Megabytes(s.Memory.Peak))
	}
	return t
}
