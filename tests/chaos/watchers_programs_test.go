package chaos

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// A watcherPlan is the first line of a program's input. Each further line is "pause" or "resume", which applies to its slow watchers.
// The program prints a JSON line with a name and a state for everything that a watcher yields. It prints the state "rejected" for a
// client whose credential the server has rejected.
type watcherPlan struct {
	URLs      []string        `json:"urls"`
	Namespace string          `json:"namespace"`
	Clients   []watcherClient `json:"clients"`
}

type watcherClient struct {
	Name   string `json:"name"`
	APIKey string `json:"apiKey"`
	// Serverless makes the Go and TypeScript clients use long polls instead of a stream.
	Serverless bool       `json:"serverless"`
	Watchers   []*watcher `json:"watchers"`
}

// A watcherProgram runs the watchers of one SDK.
type watcherProgram struct {
	sdk     string
	relay   *countingRelay
	command func(line string)
}

func describeInstances(list []flotilla.Instance) string {
	var text strings.Builder
	for _, i := range list {
		health := strings.ToLower(strings.TrimPrefix(i.Health.String(), "HEALTH_"))
		fmt.Fprintf(&text, "%s %s %s %t #%s\n", i.ID, i.Version, health, i.Doubtful, i.HealthNote)
	}
	return text.String()
}

func describeValue(value map[string]string) string {
	var lines []string
	for key, text := range value {
		lines = append(lines, key+"="+text+"\n")
	}
	slices.Sort(lines)
	return fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(lines, ""))))
}

func describeDocument(version uint64, body, asJSON []byte) string {
	var value map[string]string
	if err := json.Unmarshal(asJSON, &value); err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%d %x %s", version, sha256.Sum256(body), describeValue(value))
}

// startGoWatchers runs the Go SDK's watchers in this process.
func startGoWatchers(t *testing.T, plan watcherPlan, show func(name, state string)) (command func(string)) {
	t.Helper()
	var paused sync.RWMutex
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, one := range plan.Clients {
		client, err := flotilla.New(flotilla.Config{URLs: plan.URLs, APIKey: one.APIKey, Serverless: one.Serverless})
		require.NoError(t, err)
		t.Cleanup(func() { _ = client.Close() })
		running.Go(func() {
			for t.Context().Err() == nil {
				if accessDenied(client.State().Err) {
					show(one.Name, "rejected")
					return
				}
				<-time.After(pollEvery)
			}
		})
		for _, w := range one.Watchers {
			running.Go(func() {
				err := watchInGo(t.Context(), client.Namespace(plan.Namespace), w, func(state string) {
					show(w.Name, state)
					if w.Slow {
						paused.RLock()
						defer paused.RUnlock()
					}
				})
				show(w.Name, fmt.Sprint("failed: ", err))
			})
		}
	}
	return func(line string) {
		if line == "pause" {
			paused.Lock()
		} else {
			paused.Unlock()
		}
	}
}

func watchInGo(ctx context.Context, ns *flotilla.Namespace, w *watcher, show func(string)) error {
	audience := flotilla.ServeOptions{Subject: w.Audience.Subject, Labels: w.Audience.Labels}
	switch w.Kind {
	case "service":
		var previous []flotilla.Instance
		var described string
		for list, err := range ns.Registry.Watch(ctx, w.Of) {
			if err != nil {
				return err
			}
			if describeInstances(previous) != described {
				show("an earlier list has changed")
			}
			previous, described = list, describeInstances(list)
			show(described)
		}
	case "document":
		for served, err := range ns.Configs.Observe(ctx, []string{w.Of}, &audience) {
			if err != nil {
				return err
			}
			if v := served[w.Of]; v != nil {
				show(describeDocument(v.Version, v.Body, v.JSON()))
			} else {
				show("")
			}
		}
	default:
		watched, err := flotilla.Watch(ctx, ns.Configs, w.Of, &flotilla.WatchConfigOptions[map[string]string]{
			ServeOptions: audience, Default: &map[string]string{},
			OnChange: func(value map[string]string) { show(describeValue(value)) },
			Check: func(value map[string]string) error {
				if value["invalid"] != "" {
					return errors.New("invalid in Go")
				}
				return nil
			},
		})
		if err != nil {
			return err
		}
		defer watched.Close()
		show(describeValue(watched.Value()))
		<-ctx.Done()
	}
	return ctx.Err()
}

// sdkSources returns the directory of an SDK. It reads the sources' metadata, so that Go's test cache notices when they change.
func sdkSources(t *testing.T, sdk, program string) string {
	t.Helper()
	dir, err := filepath.Abs(filepath.Join("..", "..", "sdk", sdk))
	require.NoError(t, err)
	require.FileExists(t, filepath.Join(dir, program))
	require.NoError(t, filepath.WalkDir(filepath.Join(dir, "src"), func(_ string, _ fs.DirEntry, err error) error { return err }))
	return dir
}

// typeScriptWatchers bundles the program from the SDK's sources, because other suites rebuild its dist directory.
func typeScriptWatchers(t *testing.T) *exec.Cmd {
	t.Helper()
	const program = "test/watchers-program.ts"
	dir, bundle := sdkSources(t, "ts", program), filepath.Join(t.TempDir(), "watchers.cjs")
	build := exec.CommandContext(t.Context(), filepath.Join(dir, "node_modules", ".bin", "esbuild"), program, "--bundle", "--platform=node",
		"--alias:@flotilla/client=./src/index.ts", "--alias:#transport=./src/transport/node.ts", "--outfile="+bundle)
	build.Dir = dir
	output, err := build.CombinedOutput()
	require.NoError(t, err, "this test needs `npm ci` in sdk/ts: %s", output)
	return exec.CommandContext(t.Context(), "node", bundle)
}

func pythonWatchers(t *testing.T) *exec.Cmd {
	t.Helper()
	const program = "tests/watchers_program.py"
	dir, python := sdkSources(t, "python", program), cmp.Or(os.Getenv("FLOTILLA_PYTHON"), "/usr/bin/python3")
	cmd := exec.CommandContext(t.Context(), python, "-B", filepath.Join(dir, program))
	cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(dir, "src"))
	return cmd
}

// startChildWatchers runs a program in another language until the test ends.
func startChildWatchers(t *testing.T, cmd *exec.Cmd, plan watcherPlan, show func(name, state string)) (command func(string)) {
	t.Helper()
	input, err := cmd.StdinPipe()
	require.NoError(t, err)
	output, err := cmd.StdoutPipe()
	require.NoError(t, err)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	process.EndWithTest(cmd)
	require.NoError(t, cmd.Start())
	var reading sync.WaitGroup
	reading.Go(func() {
		for lines := json.NewDecoder(bufio.NewReader(output)); ; {
			var line struct{ Name, State string }
			if lines.Decode(&line) != nil {
				return
			}
			show(line.Name, line.State)
		}
	})
	t.Cleanup(func() {
		reading.Wait()
		_ = cmd.Wait() // the end of the test kills it
		if t.Failed() {
			t.Logf("%s: %s", cmd, stderr.String())
		}
	})
	require.NoError(t, json.NewEncoder(input).Encode(plan))
	return func(line string) {
		_, err := fmt.Fprintln(input, line)
		require.NoError(t, err)
	}
}

// A countingRelay forwards connections to the nodes, and counts the bytes that they send.
type countingRelay struct {
	urls     []string
	received atomic.Int64
	conns    sync.Map
}

func startCountingRelay(t *testing.T, urls []string) *countingRelay {
	t.Helper()
	r := &countingRelay{}
	t.Cleanup(r.cut)
	for _, url := range urls {
		listener := process.Listen(t)
		r.urls = append(r.urls, "http://"+listener.Addr().String())
		go func() {
			for {
				client, err := listener.Accept()
				if err != nil {
					return
				}
				go r.forward(t.Context(), client, strings.TrimPrefix(url, "http://"))
			}
		}()
	}
	return r
}

func (r *countingRelay) forward(ctx context.Context, client net.Conn, address string) {
	defer client.Close()
	node, err := process.Dial(ctx, "tcp", address)
	if err != nil {
		return
	}
	r.conns.Store(node, nil)
	defer r.conns.Delete(node)
	go func() {
		defer node.Close()
		_, _ = io.Copy(node, client)
	}()
	_, _ = io.Copy(client, io.TeeReader(node, r))
}

// Write counts bytes before the client gets them.
func (r *countingRelay) Write(data []byte) (int, error) {
	r.received.Add(int64(len(data)))
	return len(data), nil
}

// cut closes all connections.
func (r *countingRelay) cut() {
	for conn := range r.conns.Range {
		if conn, ok := conn.(net.Conn); ok {
			_ = conn.Close()
		}
	}
}
