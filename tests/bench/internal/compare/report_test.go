package compare

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

func testReport() report {
	fast := harness.Result{OpsPerSecond: 40_000, P50: time.Millisecond, P99: 2 * time.Millisecond, ServerCPU: 1.25, ClientCPU: 0.5, Memory: harness.Memory{RSS: 100e6}}
	slow := harness.Result{OpsPerSecond: 10_000, P50: 4 * time.Millisecond, P99: 8 * time.Millisecond, ServerCPU: 1, ClientCPU: 0.75, Memory: harness.Memory{RSS: 200e6}}
	return report{
		Command: "go run .", CPUs: 2, GoVersion: "go1",
		Comparison: []comparison{{Workload: "put", Callers: 64, Flotilla: fast, Etcd: slow}},
		Memory: []memoryRow{{
			Moment:   "empty",
			Flotilla: footprint{Memory: harness.Memory{RSS: 50e6, Anon: 10e6, Peak: 60e6}, Disk: 1e6},
			Etcd:     footprint{Memory: harness.Memory{RSS: 100e6, Anon: 40e6, Peak: 120e6}, Disk: 2e6},
		}},
		Restart: &harness.Both[restarted]{Flotilla: restarted{Seconds: 1.5}, Etcd: restarted{Seconds: 2}},
	}
}

func TestReportIsPrinted(t *testing.T) {
	t.Parallel()
	r := testReport()
	var out strings.Builder
	r.printComparison(&out, harness.Options{Keys: 1000, ValueBytes: 256, Spread: harness.SpreadEven, Rounds: 3, Slice: time.Second})
	require.Equal(t, `
go run .
2 CPUs, go1; 1,000 keys of 256 B, spread even; 3 slices of 1s each, alternating
CPU is in % of one core: the server's + its client's in this process.

workload  callers  flotilla op/s     p50     p99     CPU     RSS  etcd op/s     p50     p99     CPU     RSS  flotilla/etcd   p50   p99
put            64         40,000  1.0 ms  2.0 ms  125+50  100 MB     10,000  4.0 ms  8.0 ms  100+75  200 MB           4.00  0.25  0.25

memory  flotilla RSS   anon   peak  disk  etcd RSS   anon    peak  disk  flotilla/etcd RSS  anon
empty          50 MB  10 MB  60 MB  1 MB    100 MB  40 MB  120 MB  2 MB               0.50  0.25

after kill -9  serves after   RSS  anon  peak
flotilla             1.50 s  0 MB  0 MB  0 MB
etcd                 2.00 s  0 MB  0 MB  0 MB
`, out.String())
}

func TestLockWaitTimesArePrinted(t *testing.T) {
	t.Parallel()
	even := harness.Result{Waits: &harness.WaitSpread{Mean: 10 * time.Millisecond, Longest: 15 * time.Millisecond, Rounds: []float64{1.5, 1.25, 1.4}}}
	uneven := harness.Result{Waits: &harness.WaitSpread{Mean: 20 * time.Millisecond, Longest: 100 * time.Millisecond, Rounds: []float64{5, 2}}}
	var out strings.Builder
	waitTable([]comparison{
		{Workload: "put", Callers: 64},
		{Workload: "lock-one", Callers: 64, Flotilla: even, Etcd: uneven},
	}).Print(&out)
	require.Equal(t, `
waits for the lock  callers  flotilla mean  longest  longest/mean  of a slice  etcd mean  longest  longest/mean  of a slice
lock-one                 64        10.0 ms  15.0 ms          1.50        1.40    20.0 ms   100 ms          5.00        2.00
`, "\n"+out.String())
}

func TestJSONReportNamesBothServers(t *testing.T) {
	t.Parallel()
	text, err := json.Marshal(testReport())
	require.NoError(t, err)
	var decoded struct {
		Comparison []struct {
			Workload string                     `json:"workload"`
			Flotilla map[string]json.RawMessage `json:"flotilla"`
			Etcd     map[string]json.RawMessage `json:"etcd"`
		} `json:"comparison"`
		Memory []struct {
			Etcd map[string]json.RawMessage `json:"etcd"`
		} `json:"memory"`
	}
	require.NoError(t, json.Unmarshal(text, &decoded))
	require.Equal(t, "put", decoded.Comparison[0].Workload)
	require.JSONEq(t, "40000", string(decoded.Comparison[0].Flotilla["ops_per_second"]))
	require.JSONEq(t, "4000000", string(decoded.Comparison[0].Etcd["p50_ns"]))
	require.JSONEq(t, "100000000", string(decoded.Memory[0].Etcd["rss_bytes"]))
	require.JSONEq(t, "2000000", string(decoded.Memory[0].Etcd["disk_bytes"]))
}
