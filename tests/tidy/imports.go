package tidy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// rooms in the order of the law: a room may import those before it.
func rooms() []string {
	return []string{"internal", "proto/unary", "proto/gen", "tenancy", "shards", "catalog", "placement", "gateway", "ops"}
}

const (
	sdkRoom = "sdk/go"
	// grpcDir is the part of it that is for users of grpc-go, who have that already.
	grpcDir   = "sdk/go/flotillagrpc"
	testsRoom = "tests"
	opsRoom   = "ops"
)

// library is a third-party library that few packages may import.
type library struct {
	name    string
	imports func(path string) bool
	allowed func(dir string) bool
	why     string
}

func libraries() []library {
	return []library{
		{
			name: "Pebble",
			imports: func(path string) bool {
				return under(path, "github.com/cockroachdb/pebble") && path != "github.com/cockroachdb/pebble/v2/vfs" // a general file system interface
			},
			allowed: func(dir string) bool { return under(dir, "shards/store") },
			why:     "only shards/store knows how rows are stored, so that the storage engine can be changed in one place",
		},
		{
			name:    "dragonboat",
			imports: func(path string) bool { return under(path, "github.com/lni/dragonboat") },
			allowed: func(dir string) bool {
				return under(dir, "shards/host") || dir == "shards/replica" || dir == "shards/raftlog" || dir == "shards/transport" || dir == "shards/shardstest"
			},
			why: "dragonboat has a single maintainer, so it is confined to the host, replica, log and transport packages to keep it replaceable",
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
		if roomOf(f.Dir()) == "" {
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
	if roomOf(f.Dir()) == testsRoom {
		return nil // tests may import anything
	}
	if inner, ok := strings.CutPrefix(imported, module+"/"); ok {
		if why := lawBroken(f.Dir(), inner); why != "" {
			return []Finding{{What: fmt.Sprintf("%s imports %s", f.Dir(), inner), Why: why}}
		}
		return nil
	}
	var findings []Finding
	for _, lib := range libraries() {
		if lib.imports(imported) && !lib.allowed(f.Dir()) {
			findings = append(findings, Finding{What: fmt.Sprintf("%s imports %s (%s)", f.Dir(), lib.name, imported), Why: lib.why})
		}
	}
	// proto/gen brings protobuf along.
	free := isStandard(imported) || under(imported, "connectrpc.com/connect") || under(imported, "google.golang.org/protobuf")
	free = free || f.Dir() == grpcDir && under(imported, "google.golang.org/grpc")
	if roomOf(f.Dir()) == sdkRoom && !f.IsTest() && !free {
		findings = append(findings, Finding{
			What: fmt.Sprintf("%s imports %s", f.Dir(), imported),
			Why:  "sdk/go depends only on proto/gen, connect and the standard library, to keep its users' dependencies small",
		})
	}
	return findings
}

// lawBroken returns why a package in dir may not import the package in inner,
// both relative to the module; empty when it may.
func lawBroken(dir, inner string) string {
	from, to := roomOf(dir), roomOf(inner)
	switch {
	case from == to:
		return ""
	case to == "":
		return "the import rules must cover every package; see ARCHITECTURE.md"
	case to == testsRoom:
		return "product code must not depend on tests"
	case to == opsRoom:
		return "no layer may import ops, which assembles all the other layers"
	case to == sdkRoom:
		if from == opsRoom {
			return ""
		}
		return "sdk/go is for clients; within the platform, only ops may import it"
	case from == sdkRoom:
		if to == "proto/gen" {
			return ""
		}
		return "sdk/go depends only on proto/gen, connect and the standard library, to keep its users' dependencies small"
	case slices.Index(rooms(), to) > slices.Index(rooms(), from):
		return "imports point one way: " + strings.Join(rooms(), " <- ")
	}
	return ""
}

// roomOf returns the room that a directory belongs to, or "".
func roomOf(dir string) string {
	for _, room := range append(rooms(), sdkRoom, testsRoom) {
		if under(dir, room) {
			return room
		}
	}
	return ""
}

// isStandard says whether an import path is of the standard library: its first
// element has no dot.
func isStandard(imported string) bool {
	first, _, _ := strings.Cut(imported, "/")
	return !strings.Contains(first, ".")
}

// checkGoMod keeps the first Pebble out of the direct requirements.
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
