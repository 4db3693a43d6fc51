package soak

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// scrubContinuously is the environment setting that makes a node check its stored data for corruption every ten seconds.
const scrubContinuously = "FLOTILLA_SCRUB_INTERVAL=10s"

// The alarms pattern matches log lines that report data corruption or a hash mismatch, even if it is unconfirmed.
var alarms = regexp.MustCompile(`.*(damaged|row hash does not match|rows differ|set aside|another history|diverged from a quorum|different histories).*`)

// requireNoAlarm fails the test if a node has logged data corruption. It sees only the output since each node's last start, so call it
// before a restart.
func (r *run) requireNoAlarm(t *testing.T) {
	t.Helper()
	for node, p := range r.Nodes {
		require.Empty(t, alarms.FindAllString(p.Output(), 10), nodeName(node))
	}
}

// requireScrubbed requires that the scheduled scrubs (data integrity checks) have run, and that an additional scrub finds no corruption.
func (r *run) requireScrubbed(t *testing.T) {
	t.Helper()
	for node := range victim {
		m := metrics(t.Context(), r.Cluster, node)
		require.Positive(t, m["flotilla_scrub_last_success_timestamp_seconds"], nodeName(node))
		require.Positive(t, m["flotilla_scrub_last_match_timestamp_seconds"], nodeName(node))
		t.Logf("%s has verified %.0f MiB and compared %.0f MiB", nodeName(node), m["flotilla_scrub_bytes_total"]/mib, m["flotilla_scrub_compared_bytes_total"]/mib)
	}
	r.operate(t, "shard", "check")
	r.requireNoAlarm(t)
}

// moveAndRestore restores a backup of a namespace as a copy, and deletes the copy. It also moves a namespace to the other shard and back.
//
// The first two rounds move a namespace that is receiving writes, and later rounds move the copy instead. Shards keep responses for ten
// minutes to deduplicate retries, and a move restarts that period. If a busy namespace moved every few minutes, its responses would
// accumulate up to the shard's limit, and that growth would hide leaks.
func (r *run) moveAndRestore(t *testing.T, round int) {
	t.Helper()
	busy := []string{"work", r.Info.Namespace}
	name := r.Info.Tenant + "/" + busy[round%len(busy)]
	if round < len(busy) {
		r.moveAwayAndBack(t, name)
	}
	backups, restored := t.TempDir(), fmt.Sprint("restored-", r.elapsed().Seconds())
	r.operate(t, "backup", "create", name, backups)
	r.operate(t, "backup", "restore", backups, r.Info.Tenant+"/"+restored, "--from", name)
	if round >= len(busy) {
		r.moveAwayAndBack(t, r.Info.Tenant+"/"+restored)
	}
	r.endure(t) // give the background scrubs time to check the restored namespace
	require.NoError(t, r.admin.DeleteNamespaces(t.Context(), restored))
}

func (r *run) moveAwayAndBack(t *testing.T, name string) {
	t.Helper()
	var home int
	_, err := fmt.Sscanf(r.operate(t, "placement", "explain", name), "shard %d should", &home)
	require.NoError(t, err)
	for _, shard := range []int{2 + 3 - home, home} {
		r.operate(t, "placement", "move-namespace", name, strconv.Itoa(shard), "--wait", "--yes")
	}
}

func (r *run) operate(t *testing.T, args ...string) string {
	t.Helper()
	result := r.Operate(t, 0, append(args, "--ca-file", filepath.Join(r.certs, "ca.crt"))...)
	require.Zero(t, result.Code, "%v: %s%s", args, result.Stdout, result.Stderr)
	return result.Stdout
}
