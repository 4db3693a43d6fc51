package soak

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// jobTime is how long a job takes.
const jobTime = 500 * time.Millisecond

// The settings type is the configuration document that the test applications watch.
type settings struct {
	Number int `json:"number"`
}

// state holds what an application currently observes, and the work that it has completed.
type state struct {
	Number    int            `json:"number"`
	Instances []string       `json:"instances"`
	Done      map[string]int `json:"done"` // completions per job
	// The Stale field lists the jobs whose message receipts expired. Those jobs may have run twice.
	Stale []string `json:"stale"`
	// MemoryBytes is the memory in use after a garbage collection. Workers counts goroutines in Go, or threads in Python.
	MemoryBytes uint64 `json:"memory_bytes"`
	Workers     int    `json:"workers"`
}

// A program is an application that uses the long-running SDK features.
type program interface {
	state(t *testing.T) state
	// The end method stops the application after it has finished its current work.
	end(t *testing.T)
}

// goProgram is the Go application, which runs in this process.
type goProgram struct {
	client   *flotilla.Client
	config   *flotilla.Watched[settings]
	services *flotilla.ServiceCache
	instance *flotilla.Registration
	stop     context.CancelFunc
	consumed chan error

	mu    sync.Mutex
	done  map[string]int
	stale []string
}

func startGo(t *testing.T, url, key string) program {
	t.Helper()
	client, err := flotilla.New(flotilla.Config{URL: url, APIKey: key})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	ns := client.Namespace("default")
	p := &goProgram{client: client, done: map[string]int{}, consumed: make(chan error, 1)}
	p.config, err = flotilla.Watch[settings](t.Context(), ns.Configs, "settings", nil)
	require.NoError(t, err)
	p.instance, err = ns.Registry.Register(t.Context(), flotilla.Instance{Service: "programs", ID: "go", Address: "localhost", Port: 1}, nil)
	require.NoError(t, err)
	p.services = ns.Registry.Cache()
	consuming, stop := context.WithCancel(t.Context())
	p.stop = stop
	go func() {
		p.consumed <- ns.Queue("go").Consume(consuming, func(_ context.Context, m *flotilla.Message) error {
			<-time.After(jobTime) // simulates work
			p.mu.Lock()
			defer p.mu.Unlock()
			p.done[string(m.Body)]++
			return nil
		}, &flotilla.ConsumeOptions{OnError: func(m *flotilla.Message, err error) {
			if !errors.Is(err, flotilla.ErrReceiptStale) {
				return
			}
			p.mu.Lock()
			defer p.mu.Unlock()
			p.stale = append(p.stale, string(m.Body))
		}})
	}()
	return p
}

func (p *goProgram) state(t *testing.T) state {
	t.Helper()
	asking, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	instances, err := p.services.Instances(asking, "programs")
	require.NoError(t, err)
	s := state{Number: p.config.Value().Number, Workers: runtime.NumGoroutine()}
	for _, instance := range instances {
		s.Instances = append(s.Instances, instance.ID)
	}
	slices.Sort(s.Instances)
	p.mu.Lock()
	defer p.mu.Unlock()
	s.Done, s.Stale = maps.Clone(p.done), slices.Clone(p.stale)
	runtime.GC()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	s.MemoryBytes = memory.HeapAlloc
	return s
}

func (p *goProgram) end(t *testing.T) {
	t.Helper()
	p.stop()
	require.NoError(t, <-p.consumed)
	require.NoError(t, p.instance.Deregister(t.Context()))
	p.services.Close()
	p.config.Close()
	require.NoError(t, p.client.Close())
}

// childProgram is an application in another language. It prints its state for each line on stdin, and exits at EOF.
type childProgram struct {
	command *exec.Cmd
	ask     io.WriteCloser
	answers *bufio.Scanner
}

func startNode(t *testing.T, url, key string) program {
	t.Helper()
	command := exec.Command("node", "--expose-gc", "build/soak-program.js", url, strconv.FormatInt(jobTime.Milliseconds(), 10))
	command.Dir = "../../sdk/ts"
	return startChild(t, command, key)
}

func startPython(t *testing.T, url, key string) program {
	t.Helper()
	python := cmp.Or(os.Getenv("FLOTILLA_PYTHON"), "python3")
	command := exec.Command(python, "-B", "tests/soak_program.py", url, strconv.FormatInt(jobTime.Milliseconds(), 10))
	command.Dir = "../../sdk/python"
	command.Env = append(command.Environ(), "PYTHONPATH=src")
	return startChild(t, command, key)
}

func startChild(t *testing.T, command *exec.Cmd, key string) program {
	t.Helper()
	command.Env = append(command.Environ(), "FLOTILLA_API_KEY="+key)
	command.Stderr = t.Output()
	p := &childProgram{command: command}
	var err error
	p.ask, err = command.StdinPipe()
	require.NoError(t, err)
	answers, err := command.StdoutPipe()
	require.NoError(t, err)
	p.answers = bufio.NewScanner(answers)
	p.answers.Buffer(nil, 16<<20)
	require.NoError(t, command.Start())
	t.Cleanup(func() { _, _ = p.ask.Close(), command.Wait() })
	return p
}

func (p *childProgram) state(t *testing.T) state {
	t.Helper()
	_, err := io.WriteString(p.ask, "state\n")
	require.NoError(t, err)
	require.True(t, p.answers.Scan(), "the program has ended: %v", p.answers.Err())
	var s state
	require.NoError(t, json.Unmarshal(p.answers.Bytes(), &s), "%s", p.answers.Text())
	return s
}

func (p *childProgram) end(t *testing.T) {
	t.Helper()
	require.NoError(t, p.ask.Close())
	require.NoError(t, p.command.Wait())
}
