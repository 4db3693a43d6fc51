package tidy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// grpcDir may import grpc-go, because its users already depend on it.
const grpcDir = "sdk/go/flotillagrpc"

// library is a third-party library that only certain packages may import.
type library struct {
	name    string
	imports func(path string) bool
	allowed func(f *File) bool
	why     string
}

func libraries() []library {
	return []library{
		{
			name: "Pebble",
			imports: func(path string) bool {
				// Any package may import vfs, which is a general file system interface.
				return under(path, "github.com/cockroachdb/pebble") && path != "github.com/cockroachdb/pebble/v2/vfs"
			},
			allowed: func(f *File) bool { return under(f.Dir(), "shards/store") },
			why:     "only shards/store knows how rows are stored, so that the storage engine can be changed in one place",
		},
		{
			name:    "dragonboat",
			imports: func(path string) bool { return under(path, "github.com/lni/dragonboat") },
			allowed: func(f *File) bool {
				adapters := []string{"shards/host/internal/engine", "shards/raft/replica", "shards/raft/raftlog", "shards/raft/transport", "shards/shardstest"}
				return slices.Contains(adapters, f.Dir()) || f.Dir() == "shards/host" && f.IsTest()
			},
			why: "dragonboat has a single maintainer, so it is confined to the engine, replica, log and transport packages to keep it replaceable",
		},
	}
}

// checkImports enforces the import rules of ARCHITECTURE.md.
func checkImports(t *Tree) ([]Finding, error) {
	var findings []Finding
	for _, f := range t.GoFiles() {
		if f.Generated {
			continue
		}
		if layerOf(f.Dir()) == "" {
			findings = append(findings, Finding{
				Path: f.Path, What: "is not in any layer",
				Why: "the import rules must cover every package; see ARCHITECTURE.md",
			})
			continue
		}
		for _, spec := range f.Syntax.Imports {
			imported, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return nil, err
			}
			for _, problem := range importProblems(t.Module, f, imported) {
				problem.Path, problem.Line = f.Path, t.line(spec.Pos())
				findings = append(findings, problem)
			}
		}
	}
	return findings, nil
}

func importProblems(module string, f *File, imported string) []Finding {
	if layerOf(f.Dir()) == testsLayer {
		return nil // tests may import anything
	}
	if inner, ok := strings.CutPrefix(imported, module+"/"); ok {
		if why := layerViolation(f, inner); why != "" {
			return []Finding{{What: fmt.Sprintf("%s imports %s", f.Dir(), inner), Why: why}}
		}
		return nil
	}
	var findings []Finding
	for _, lib := range libraries() {
		if lib.imports(imported) && !lib.allowed(f) {
			findings = append(findings, Finding{What: fmt.Sprintf("%s imports %s (%s)", f.Dir(), lib.name, imported), Why: lib.why})
		}
	}
	// The SDK may import protobuf, because it already depends on it through proto/gen.
	free := isStandard(imported) || under(imported, "connectrpc.com/connect") || under(imported, "google.golang.org/protobuf")
	free = free || f.Dir() == grpcDir && under(imported, "google.golang.org/grpc")
	if layerOf(f.Dir()) == sdkLayer && !f.IsTest() && !free {
		findings = append(findings, Finding{
			What: fmt.Sprintf("%s imports %s", f.Dir(), imported),
			Why:  whySDK,
		})
	}
	return findings
}

// isStandard reports whether an import path is in the standard library: its first element has no dot.
func isStandard(imported string) bool {
	first, _, _ := strings.Cut(imported, "/")
	return !strings.Contains(first, ".")
}

// checkGoMod rejects Pebble v1, and any direct requirement of its module path.
func checkGoMod(t *Tree) ([]Finding, error) {
	var findings []Finding
	for _, r := range t.Mod.Require {
		if r.Mod.Path != "github.com/cockroachdb/pebble" {
			continue
		}
		if r.Indirect && !strings.HasPrefix(r.Mod.Version, "v1.") {
			continue
		}
		findings = append(findings, Finding{
			Path: "go.mod", Line: r.Syntax.Start.Line,
			What: "requires " + r.Mod.String() + " directly or as v1",
			Why:  "dragonboat pins an untagged 2022 Pebble at this path and does not build with v1; the store uses pebble/v2",
		})
	}
	return findings, nil
}
