package soak

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

const (
	// jobEvery is the interval between jobs.
	jobEvery = 200 * time.Millisecond
	// faultEvery is the interval between faults, and faultTime is their usual duration. longTime is the duration of an outage that outlasts
	// the queues' visibility timeout.
	faultEvery, faultTime, longTime = 20 * time.Second, 8 * time.Second, time.Minute
	// The settled constant is the time that applications may take to catch up after the last fault.
	settled = 2 * time.Minute
)

// soakLength returns the test duration from FLOTILLA_SOAK, and skips the test if that variable is not set.
func soakLength(t *testing.T) time.Duration {
	t.Helper()
	text := os.Getenv("FLOTILLA_SOAK")
	if text == "" {
		t.Skip("FLOTILLA_SOAK is not set to a duration: run make soak")
	}
	length, err := time.ParseDuration(text)
	require.NoError(t, err, "FLOTILLA_SOAK")
	return length
}

// aloneVariable names an environment variable that is set in the child process that runAlone starts.
const aloneVariable = "FLOTILLA_SOAK_ALONE"

// runAlone runs the test in a separate process, where other tests do not add to its memory and goroutines.
func runAlone(t *testing.T) {
	t.Helper()
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), self, "-test.v", "-test.run", "^"+t.Name()+"$")
	cmd.Env = append(cmd.Environ(), aloneVariable+"=1")
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	process.EndWithTest(cmd)
	require.NoError(t, cmd.Run())
}

// TestApplicationsSurviveFaults requires a build of the TypeScript SDK. FLOTILLA_PYTHON must name a Python interpreter that has httpx
// installed. `make soak` provides both.
func TestApplicationsSurviveFaults(t *testing.T) {
	t.Parallel()
	length := soakLength(t)
	if os.Getenv(aloneVariable) == "" {
		runAlone(t)
		return
	}
	home := process.NewHome(t)
	api := process.FreeAddress(t)
	node := home.Dev(t, filepath.Join(home.Dir, "flotilla-data"), "--listen-api", api)
	lines := map[string]*line{"go": newLine(t, api), "node": newLine(t, api), "python": newLine(t, api)}
	operate := func(args ...string) {
		got := home.Run(t, args...)
		require.Zero(t, got.Code, got.Stderr)
	}

	manager, err := flotilla.New(flotilla.Config{URL: node.Info.APIURL, APIKey: node.Info.APIKey, Timeout: settled})
	require.NoError(t, err)
	defer manager.Close()
	ns := manager.Namespace("default")
	publish := func(number int) {
		body := fmt.Sprintf(`{"number": %d}`, number)
		require.Eventually(t, func() bool { // the SDK does not retry a rejection, so the caller must
			_, err := ns.Configs.Publish(t.Context(), "settings", []byte(body), nil)
			return err == nil
		}, settled, 100*time.Millisecond)
	}
	publish(0)
	programs := map[string]program{
		"go":     startGo(t, "http://"+lines["go"].address, node.Info.APIKey),
		"node":   startNode(t, "http://"+lines["node"].address, node.Info.APIKey),
		"python": startPython(t, "http://"+lines["python"].address, node.Info.APIKey),
	}
	all := []string{"go", "node", "python"}
	current := func(number int) {
		for name, p := range programs {
			require.Eventually(t, func() bool {
				s := p.state(t)
				return s.Number == number && fmt.Sprint(s.Instances) == fmt.Sprint(all)
			}, settled, 500*time.Millisecond, "%s has a stale configuration or instance list", name)
		}
	}
	current(0)
	measure := func(name string) state {
		s := programs[name].state(t)
		// The TCP proxies run in the same process as the Go application, so they add to its goroutine count. Subtract the goroutines of
		// the Python application's proxy, because their number varies with that application's connections.
		if name == "go" {
			s.Workers -= int(lines["python"].goroutines.Load())
		}
		return s
	}
	before := map[string]state{}
	for name := range programs {
		before[name] = measure(name)
	}

	sending, stop := context.WithCancel(t.Context())
	sent := make(chan int)
	go func() {
		jobs := 0
		for ; sending.Err() == nil; jobs++ {
			for _, queue := range all {
				for job := fmt.Appendf(nil, "%d", jobs); ; {
					// All attempts use the same ID, so that the job is enqueued only once.
					if _, err := ns.Queue(queue).Send(t.Context(), job, &flotilla.SendOptions{DedupID: string(job)}); err == nil || t.Context().Err() != nil {
						break
					}
					<-time.After(jobEvery)
				}
			}
			<-time.After(jobEvery)
		}
		sent <- jobs
	}()

	restart := func(after time.Duration) func() {
		return func() { node.Kill(t); <-time.After(after); node.Start(t, "--listen-api", api) }
	}
	faults := []func(){
		restart(faultTime),
		func() { node.Pause(t); <-time.After(faultTime); node.Resume(t) },
		func() {
			for _, l := range lines {
				l.cut()
				defer l.mend()
			}
			<-time.After(faultTime)
		},
		func() {
			operate("tenant", "suspend", "dev")
			<-time.After(faultTime)
			operate("tenant", "resume", "dev")
		},
		restart(longTime),
	}
	number := 0
	for began := time.Now(); time.Since(began) < length; number++ {
		next := time.After(faultEvery)
		published := make(chan struct{})
		go func() { // publish a new configuration halfway through the fault
			defer close(published)
			<-time.After(faultTime / 2)
			publish(number + 1)
		}()
		faults[number%len(faults)]()
		<-published
		<-next
	}
	stop()
	jobs := <-sent
	current(number)
	for name, p := range programs {
		require.Eventually(t, func() bool { return len(p.state(t).Done) == jobs }, settled, 500*time.Millisecond, "%s has not done all jobs", name)
		after := measure(name)
		stale := map[string]bool{}
		for _, job := range after.Stale {
			stale[job] = true
		}
		for job, times := range after.Done {
			require.True(t, times == 1 || stale[job], "%s ran job %s %d times, although its receipt had not expired", name, job, times)
		}
		t.Logf("%s: %d jobs after %d faults, %d with ended receipts; memory %d KiB, was %d; %d workers, were %d; %d connections",
			name, jobs, number, len(stale), after.MemoryBytes>>10, before[name].MemoryBytes>>10, after.Workers, before[name].Workers,
			lines[name].opened.Load())
		const jobBytes, spareBytes = 300, 4 << 20 // the test's own memory per job, and a margin for fluctuation
		require.Less(t, after.MemoryBytes, before[name].MemoryBytes+uint64(jobs*jobBytes)+spareBytes)
		require.Less(t, after.Workers, before[name].Workers+20)
	}
	for _, p := range programs {
		p.end(t)
	}
}
