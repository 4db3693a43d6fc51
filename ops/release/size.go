package main

// This file has the build flags that keep the binary within its limit of 60 MB, which TestArchiveRuns checks.

// shortNames makes the compiler hash long type arguments in the names of generic functions. Such a name otherwise lists every field
// of a protobuf message. `make hot-calls` must use the same value, so that the names in its profile match.
const shortNames = "-d=maxshapelen=64"

// denseFunctions makes the linker align functions to 16 bytes on amd64, as it does on arm64, which saves 0.5 MB. The default of
// 32 bytes is part of a workaround for slow jumps on Intel's Skylake CPUs.
const denseFunctions = "-funcalign=16"

// coldPackages returns patterns for packages in which a busy node spends almost no time. Compiling them without inlining saves 1.5 MB.
func coldPackages() []string {
	return []string{
		// The CLI and its libraries.
		"./ops/cli/...", "./ops/demo/...", "./ops/clients/render/...", "./ops/clients/verify/...", "./placement/simulate/...",
		"github.com/spf13/...", "github.com/pelletier/go-toml/...", "github.com/miekg/dns", "go.yaml.in/...", "text/template/...",
		// Starting, administering and recovering a cluster.
		"./ops/node", "./ops/node/diagnosis/...", "./ops/data/datadir/...", "./ops/data/recovery/...",
		"./placement/catalog/backups/...", "./gateway/services/admin/...", "./gateway/services/sso/...",
		// Generated code that mostly sets up clients and handlers.
		"./proto/gen/flotilla/admin/...", "./proto/gen/flotilla/v1/flotillav1connect", "go.etcd.io/etcd/api/v3/etcdserverpb/gw",
		// Dependencies of dragonboat and Pebble for gossip and error reports.
		"github.com/hashicorp/memberlist/...", "github.com/hashicorp/go-msgpack/...", "github.com/hashicorp/go-sockaddr/...", "encoding/gob",
		"github.com/cockroachdb/errors/...", "github.com/gogo/...",
	}
}

// compilerFlags returns the -gcflags of a release build. Only the last flag that matches a package applies to it.
func compilerFlags() []string {
	flags := []string{"-gcflags=all=" + shortNames}
	for _, pattern := range coldPackages() {
		flags = append(flags, "-gcflags="+pattern+"=-l "+shortNames)
	}
	return flags
}
