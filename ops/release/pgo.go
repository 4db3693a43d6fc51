package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/pprof/profile"
)

// hotCallsFile lists the calls that profile-guided optimization (PGO) favors. `make hot-calls` writes it, as the output of
// `go tool preprofile`. Unlike a CPU profile, it is text, and contains no paths from the machine that was measured. It is not a
// default.pgo file, because that would make every first build slower.
const hotCallsFile = "ops/release/hot_calls.txt"

const hotCallsHeader = "GO PREPROFILE V1\n"

// pgoFlag converts the hot calls to a CPU profile, and returns the flag that makes `go build` use it.
func (s *source) pgoFlag() (string, error) {
	text, err := os.ReadFile(filepath.Join(s.root, hotCallsFile))
	if err != nil {
		return "", err
	}
	p, err := profileOf(string(text))
	if err != nil {
		return "", fmt.Errorf("read %s: %w", hotCallsFile, err)
	}
	var encoded bytes.Buffer
	if err := p.Write(&encoded); err != nil {
		return "", fmt.Errorf("encode the CPU profile: %w", err)
	}
	path := filepath.Join(s.work, "flotilla.pgo")
	return "-pgo=" + path, os.WriteFile(path, encoded.Bytes(), 0o600)
}

// profileOf returns a CPU profile with one sample per call. Each call takes three lines: the caller, the callee, and two numbers.
// The numbers are the line of the call, relative to the start of the caller, and the weight.
func profileOf(hotCalls string) (*profile.Profile, error) {
	calls, ok := strings.CutPrefix(hotCalls, hotCallsHeader)
	lines := strings.Split(strings.TrimSuffix(calls, "\n"), "\n")
	if !ok || len(lines)%3 != 0 {
		return nil, fmt.Errorf("expected the line %q, and then three lines per call", strings.TrimSpace(hotCallsHeader))
	}
	p := &profile.Profile{SampleType: []*profile.ValueType{{Type: "samples", Unit: "count"}}}
	// The compiler needs only relative lines, so all functions can start on the same one.
	const startLine = 1
	locate := func(name string, offset int64) *profile.Location {
		id := uint64(len(p.Location) + 1)
		function := &profile.Function{ID: id, Name: name, StartLine: startLine}
		location := &profile.Location{ID: id, Address: id, Line: []profile.Line{{Function: function, Line: startLine + offset}}}
		p.Function, p.Location = append(p.Function, function), append(p.Location, location)
		return location
	}
	for call := range slices.Chunk(lines, 3) {
		var offset, weight int64
		if _, err := fmt.Sscan(call[2], &offset, &weight); err != nil {
			return nil, fmt.Errorf("the call from %s to %s has no line and weight: %w", call[0], call[1], err)
		}
		stack := []*profile.Location{locate(call[1], 0), locate(call[0], offset)}
		p.Sample = append(p.Sample, &profile.Sample{Location: stack, Value: []int64{weight}})
	}
	return p, nil
}
