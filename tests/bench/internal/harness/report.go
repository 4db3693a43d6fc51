package harness

import (
	"encoding/json"
	"os"
	"runtime"
	"strings"
	"time"
)

// Both holds one value for each of the two servers.
type Both[T any] struct {
	Flotilla T `json:"flotilla"`
	Etcd     T `json:"etcd"`
}

// List returns both values, starting with Flotilla's.
func (b *Both[T]) List() [2]T { return [2]T{b.Flotilla, b.Etcd} }

// At returns a pointer to a server's value, where Flotilla has index 0.
func (b *Both[T]) At(i int) *T {
	if i == 0 {
		return &b.Flotilla
	}
	return &b.Etcd
}

// Header describes a run. -json writes it together with the results of the scenarios.
type Header struct {
	Time      time.Time `json:"time"`
	Command   string    `json:"command"`
	CPUs      int       `json:"cpus"`
	GoVersion string    `json:"go_version"`
	Spread    Spread    `json:"spread"`
	// Beside names the server that Flotilla is compared with, including the version for etcd.
	Beside string `json:"beside,omitempty"`
}

func newHeader(o *Options) Header {
	return Header{
		Time: time.Now().UTC().Truncate(time.Second), Command: "go run . " + strings.Join(os.Args[1:], " "),
		CPUs: runtime.NumCPU(), GoVersion: runtime.Version(), Spread: o.Spread,
	}
}

// NodeState is a snapshot of a node's resource use.
type NodeState struct {
	Memory     Memory `json:"memory"`
	Goroutines int    `json:"goroutines"`
}

// AddResults registers a pointer to a struct, whose fields WriteReport adds to the report.
func (b *Bench) AddResults(results any) { b.results = append(b.results, results) }

// WriteReport writes the header and the results so far as one JSON object, unless path is empty.
func (b *Bench) WriteReport(path string) error {
	if path == "" {
		return nil
	}
	fields := make(map[string]json.RawMessage)
	for _, part := range append([]any{b.Header}, b.results...) {
		text, err := json.Marshal(part)
		if err != nil {
			return err
		}
		if err := json.Unmarshal(text, &fields); err != nil {
			return err
		}
	}
	return WriteJSON(path, fields)
}

// WriteJSON writes a report to a file.
func WriteJSON(path string, r any) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}
