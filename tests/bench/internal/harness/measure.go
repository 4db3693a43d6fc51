package harness

import (
	"bytes"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"
)

// clockTick is the unit of CPU times in /proc: USER_HZ, which is 100 on every
// architecture that Linux and Go share.
const clockTick = 10 * time.Millisecond

// Memory is a process's memory use, in bytes.
type Memory struct {
	// RSS is the resident memory, including mapped files.
	RSS int64 `json:"rss_bytes"`
	// Anon is the anonymous part, which the kernel cannot reclaim.
	Anon int64 `json:"anon_bytes"`
	// Peak is the highest RSS since the process started.
	Peak int64 `json:"peak_rss_bytes"`
}

// Usage is a process's total CPU time and current memory use.
type Usage struct {
	CPU time.Duration
	Memory
}

// Plus returns the combined resource use of two processes.
func (u Usage) Plus(other Usage) Usage {
	u.CPU += other.CPU
	u.RSS += other.RSS
	u.Anon += other.Anon
	u.Peak += other.Peak
	return u
}

// parseStat reads a process's CPU time, user and system, from /proc/<pid>/stat.
func parseStat(stat []byte) (time.Duration, error) {
	// The second field is the process name in parentheses. It may contain any character, so count fields from the last closing parenthesis.
	end := bytes.LastIndexByte(stat, ')')
	fields := bytes.Fields(stat[end+1:])
	const utime, stime = 14 - 3, 15 - 3 // the field numbers in proc(5), minus the skipped fields
	if end < 0 || len(fields) <= stime {
		return 0, fmt.Errorf("malformed /proc stat %q", stat)
	}
	user, userErr := strconv.ParseInt(string(fields[utime]), 10, 64)
	system, systemErr := strconv.ParseInt(string(fields[stime]), 10, 64)
	if userErr != nil || systemErr != nil {
		return 0, fmt.Errorf("malformed /proc stat %q", stat)
	}
	return time.Duration(user+system) * clockTick, nil
}

// parseStatus reads a process's memory from /proc/<pid>/status.
func parseStatus(status []byte) (Memory, error) {
	var m Memory
	want := map[string]*int64{"VmRSS:": &m.RSS, "RssAnon:": &m.Anon, "VmHWM:": &m.Peak}
	for line := range bytes.Lines(status) {
		fields := bytes.Fields(line)
		if len(fields) != 3 || want[string(fields[0])] == nil {
			continue
		}
		kibibytes, err := strconv.ParseInt(string(fields[1]), 10, 64)
		if err != nil || string(fields[2]) != "kB" {
			return m, fmt.Errorf("malformed /proc status line %q", line)
		}
		*want[string(fields[0])] = kibibytes << 10
		delete(want, string(fields[0]))
	}
	if len(want) > 0 {
		return m, fmt.Errorf("/proc status lacks %d of VmRSS, RssAnon and VmHWM", len(want))
	}
	return m, nil
}

// OwnCPU is the CPU time that this process used.
func OwnCPU() (time.Duration, error) {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		return 0, err
	}
	return time.Duration(r.Utime.Nano() + r.Stime.Nano()), nil
}

// DiskBytes is the size of the files below a directory.
func DiskBytes(dir string) (total int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil //nolint:nilerr // a running server removes files meanwhile
		}
		if info, err := entry.Info(); err == nil {
			total += info.Size()
		}
		return nil
	})
	return total, err
}

// SliceResult holds the measurements of one slice, which is a short interval of load on one server.
type SliceResult struct {
	// Latencies has one entry per operation, unordered.
	Latencies []time.Duration
	// waits holds the wait times for a contended lock.
	waits []time.Duration
	// Elapsed is from the first operation's start to the last one's end.
	Elapsed              time.Duration
	ServerCPU, clientCPU time.Duration
	memory               Memory
}

// Result summarizes one server's measurements for one workload at one concurrency level.
type Result struct {
	OpsPerSecond float64       `json:"ops_per_second"`
	P50          time.Duration `json:"p50_ns"`
	P99          time.Duration `json:"p99_ns"`
	Max          time.Duration `json:"max_ns"`
	// ServerCPU and ClientCPU are in cores: 1 is one core kept busy. The
	// client is this process.
	ServerCPU float64 `json:"server_cpu_cores"`
	ClientCPU float64 `json:"client_cpu_cores"`
	// Memory is the server's memory use after the last measurement interval.
	Memory Memory `json:"memory"`
	// Rounds holds the throughput of each round, in operations per second.
	Rounds []float64 `json:"rounds_ops_per_second"`
	// Waits summarizes the wait times for a contended lock.
	Waits *WaitSpread `json:"waits,omitempty"`
}

// WaitSpread describes the distribution of wait times for a contended lock.
type WaitSpread struct {
	Mean    time.Duration `json:"mean_ns"`
	Longest time.Duration `json:"longest_ns"`
	// Rounds holds the ratio of the longest wait to the mean wait for each measurement interval. A single machine stall therefore
	// affects only one value.
	Rounds []float64 `json:"rounds_longest_of_mean"`
}

func newWaitSpread(slicesOfLoad []SliceResult) *WaitSpread {
	var r WaitSpread
	var sum time.Duration
	var n int
	for _, s := range slicesOfLoad {
		if len(s.waits) == 0 {
			continue
		}
		var ofSlice time.Duration
		for _, wait := range s.waits {
			ofSlice += wait
		}
		longest := slices.Max(s.waits)
		r.Longest = max(r.Longest, longest)
		r.Rounds = append(r.Rounds, longest.Seconds()*float64(len(s.waits))/ofSlice.Seconds())
		sum += ofSlice
		n += len(s.waits)
	}
	if n == 0 {
		return nil
	}
	r.Mean = sum / time.Duration(n)
	return &r
}

// Summarize combines one or more measurement intervals into a result, weighted by their length.
func Summarize(slicesOfLoad []SliceResult) Result {
	var r Result
	var all []time.Duration
	var elapsed, serverCPU, clientCPU time.Duration
	for _, s := range slicesOfLoad {
		all = append(all, s.Latencies...)
		elapsed += s.Elapsed
		serverCPU += s.ServerCPU
		clientCPU += s.clientCPU
		r.Memory = s.memory
		r.Rounds = append(r.Rounds, PerSecond(len(s.Latencies), s.Elapsed))
	}
	slices.Sort(all)
	r.OpsPerSecond = PerSecond(len(all), elapsed)
	r.P50, r.P99, r.Max = Percentile(all, 50), Percentile(all, 99), Percentile(all, 100)
	r.ServerCPU = serverCPU.Seconds() / elapsed.Seconds()
	r.ClientCPU = clientCPU.Seconds() / elapsed.Seconds()
	r.Waits = newWaitSpread(slicesOfLoad)
	return r
}

// PerSecond converts a count to a rate.
func PerSecond(n int, elapsed time.Duration) float64 { return float64(n) / elapsed.Seconds() }

// Percentile returns the nearest-rank percentile of sorted values, or 0 if there are none.
func Percentile(sorted []time.Duration, p int) time.Duration { return PerMille(sorted, 10*p) }

// PerMille is like Percentile, with p in thousandths.
func PerMille(sorted []time.Duration, p int) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	rank := (len(sorted)*p + 999) / 1000
	return sorted[max(rank, 1)-1]
}

// Quantiles summarizes request latencies.
type Quantiles struct {
	P50 time.Duration `json:"p50_ns"`
	P99 time.Duration `json:"p99_ns"`
}

// QuantilesOf computes the quantiles, and sorts times in place.
func QuantilesOf(times []time.Duration) Quantiles {
	slices.Sort(times)
	return Quantiles{P50: times[len(times)/2], P99: times[len(times)*99/100]}
}
