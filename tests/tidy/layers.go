package tidy

import (
	"slices"
	"strings"
)

// layers returns the layers in dependency order. A layer may import only those before it. A package belongs to the layer with the
// longest path that contains it.
func layers() []string {
	return []string{
		"internal", "proto/unary", "proto/gen", "proto/wire", "tenancy",

		"shards/internal", "shards/work", "shards/fair", "shards/fault", "shards/shardload", "shards/mvcc", "shards/procedure",
		"shards/procedures", "shards/machine", "shards/store", "shards/watch", "shards", "shards/raft", "shards/host",
		"shards/proceduretest", "shards/shardstest",

		"placement/plan", "placement/catalog/internal", "placement/catalog/audit", "placement/catalog/cluster", "placement/catalog/tenants",
		"placement/catalog/masterkeys", "placement/catalog/signin", "placement/catalog/namespaces", "placement/catalog/etcdusers",
		"placement/catalog/usage", "placement/catalog/purge", "placement/catalog/backups", "placement/catalog/backfill", "placement/catalog",
		"placement",

		"gateway/outbound", "gateway/pipeline", "gateway/services", "gateway/protocols", "gateway",

		"ops/version", "ops/tls", "ops/data", "ops/clients", "ops/node", "ops/demo", "ops/cli", "ops",
	}
}

const (
	sdkLayer   = "sdk/go"
	testsLayer = "tests"
	// examplesLayer holds sample applications, which use only what is available to any application.
	examplesLayer = "examples"

	whySDK = "sdk/go depends only on proto/gen, connect and the standard library, to keep its users' dependencies small"
)

// layerViolation returns why a file may not import inner, or "" if it may. The path is relative to the module.
func layerViolation(f *File, inner string) string {
	if why := internalViolation(f, inner); why != "" {
		return why
	}
	from, to := layerOf(f.Dir()), layerOf(inner)
	switch {
	case from == to:
		return ""
	case to == "":
		return "the import rules must cover every package; see ARCHITECTURE.md"
	case from == examplesLayer:
		if to == sdkLayer {
			return ""
		}
		return "a sample application uses only the SDK, so that readers can copy it"
	case to == examplesLayer:
		return "product code must not depend on sample applications"
	case to == testsLayer:
		return "product code must not depend on tests"
	case to == sdkLayer:
		if topFolder(from) == "ops" {
			return ""
		}
		return "sdk/go is for clients; within the platform, only ops may import it"
	case from == sdkLayer:
		if to == "proto/gen" {
			return ""
		}
		return whySDK
	case isTestCode(f) && topFolder(from) == topFolder(to):
		return "" // a test runs its package with the real ones around it
	case slices.Index(layers(), to) > slices.Index(layers(), from):
		return "imports point one way, and " + to + " is above " + from + "; see tests/tidy/layers.go"
	}
	return ""
}

// internalViolation rejects an import from an internal folder to the rest of that folder's parent.
func internalViolation(f *File, inner string) string {
	at := strings.LastIndex(f.Dir()+"/", "/internal/")
	if at < 0 || isTestCode(f) {
		return ""
	}
	if parent := f.Dir()[:at]; under(inner, parent) && !under(inner, parent+"/internal") {
		return "an internal folder holds only helpers of its parent, so it must not depend on " + parent
	}
	return ""
}

// isTestCode reports whether a file is a test, or part of a package such as shardstest that only tests import.
func isTestCode(f *File) bool { return f.IsTest() || strings.HasSuffix(f.Dir(), "test") }

// layerOf returns the layer that a directory belongs to, or "".
func layerOf(dir string) (found string) {
	for _, layer := range append(layers(), sdkLayer, testsLayer, examplesLayer) {
		if under(dir, layer) && len(layer) > len(found) {
			found = layer
		}
	}
	return found
}

func topFolder(dir string) string {
	top, _, _ := strings.Cut(dir, "/")
	return top
}
