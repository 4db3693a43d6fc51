package bundle

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/ops/node/diagnosis"
	"github.com/flotillakv/flotilla/ops/version"
	"github.com/flotillakv/flotilla/shards"
)

// diagnoseNode records the likely problems in a node's files.
func (b *Bundle) diagnoseNode(name string, files map[string][]byte) {
	if ready := strings.TrimSpace(string(files["ready.txt"])); ready != "" && ready != "ready" {
		b.finds("%s is not ready: %s", name, ready)
	}
	if errors := bytes.Count(files["log.txt"], []byte(" level=ERROR ")); errors > 0 {
		b.finds("%s logged %d errors recently", name, errors)
	}
	var certificates []node.Certificate
	_ = json.Unmarshal(files["certificates.json"], &certificates) // it may be missing
	for _, c := range certificates {
		if c.Ends.Sub(b.made) < diagnosis.CertificateNotice {
			b.finds("the certificate of %s (%s) expires at %s", name, c.Subject, c.Ends.UTC().Format(time.RFC3339))
		}
	}
	var status node.Status
	if json.Unmarshal(files["status.json"], &status) != nil {
		return
	}
	var leaderless []shards.ShardID
	for _, s := range status.Shards {
		if s.Leader == 0 {
			leaderless = append(leaderless, s.Shard)
		}
		if s.Verdict != shards.VerdictAgrees {
			b.finds("the replica of shard %d on %s differs from others: %s", s.Shard, name, s.Verdict)
		}
	}
	if len(leaderless) > 0 {
		b.finds("%s sees no leader for shards %v: they may have no quorum", name, leaderless)
	}
	for _, other := range status.Nodes {
		if other.State != "active" {
			b.finds("%s is %s", other.Name, other.State)
		}
		if first := status.Nodes[0]; other.Version != first.Version {
			b.finds("%s runs version %s, and %s runs %s", first.Name, first.Version, other.Name, other.Version)
		}
		if other.ClockSkewSeconds != nil && math.Abs(*other.ClockSkewSeconds) > clustertime.SkewMax.Seconds() {
			b.finds("the clock of %s is off by %+.1f s relative to %s", other.Name, *other.ClockSkewSeconds, name)
		}
	}
}

// summary returns the first file of the archive.
func (b *Bundle) summary() string {
	var text strings.Builder
	fmt.Fprintf(&text, "Collected at %s by flotilla %s.\n", b.made.UTC().Format(time.RFC3339), version.String())
	section := func(title string, lines []string) {
		if fmt.Fprintf(&text, "\n%s\n", title); len(lines) == 0 {
			text.WriteString("  nothing\n")
		}
		for _, line := range lines {
			fmt.Fprintf(&text, "  - %s\n", line)
		}
	}
	wrong, missing := b.Notes()
	section("Possible problems:", wrong)
	section("Not collected:", missing)
	text.WriteString(`
Contents:
  cluster/     nodes and shards; running placement operations, history and plan
  nodes/NAME/  version, settings, status, readiness, metrics, certificates, the last lines of the log,
               goroutines, and profiles for 'go tool pprof'
  data-dir/    the data directory's file names and identity

The bundle contains addresses, paths, and the names of nodes, tenants, namespaces, queues and operators.
It contains no credentials, private keys, environment variables, command lines, or tenant keys and values.
`)
	return text.String()
}
