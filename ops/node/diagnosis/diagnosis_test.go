package diagnosis_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/node/diagnosis"
	"github.com/flotillakv/flotilla/ops/node/links"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

type survey struct{ diagnosis.Survey }

// healthy returns the diagnostic data (a survey) of a healthy cluster. Its nodes are named a, b, c and so on, and each has a voter of
// shards 1 and 2.
func healthy(nodes int) *survey {
	s := &survey{diagnosis.Survey{
		Self: "a", Now: time.Unix(1e9, 0), Confirmed: true, Reports: map[string]diagnosis.Report{},
		Directory: &internalv1.Directory{
			Cluster: &internalv1.ClusterRecord{Replication: uint32(nodes | 1)},
			Nodes:   map[string]*internalv1.NodeRecord{}, Placements: map[uint64]*internalv1.PlacementRecord{1: {}, 2: {}},
		},
	}}
	for i := range uint64(nodes) {
		id, health := "abcde"[i:i+1], &internalv1.NodeHealth{}
		s.Directory.Nodes[id], s.Reports[id] = &internalv1.NodeRecord{Name: id, Hosts: true}, diagnosis.Report{Health: health}
		for _, shard := range []uint64{1, 2} {
			placed := s.Directory.Placements[shard]
			placed.Replicas = append(placed.Replicas, &internalv1.ReplicaRecord{ReplicaId: i + 1, NodeId: id, State: internalv1.ReplicaState_REPLICA_STATE_VOTER})
			health.Replicas = append(health.Replicas, &internalv1.ReplicaHealth{Shard: shard, Replica: i + 1, Current: true, Leads: i == 0})
		}
	}
	return s
}

func (s *survey) health(id string) *internalv1.NodeHealth { return s.Reports[id].Health }

func (s *survey) replica(id string) *internalv1.ReplicaHealth { return s.health(id).GetReplicas()[1] }

func (s *survey) kill(id string) { s.Reports[id] = diagnosis.Report{Failure: "100% lost"} }

func (s *survey) setState(replica int, state internalv1.ReplicaState) {
	for _, placed := range s.Directory.GetPlacements() {
		placed.Replicas[replica].State = state
	}
}

func (s *survey) setRegions(regions string) {
	for i, region := range regions {
		s.Directory.Nodes["abcde"[i:i+1]].Region = string(region)
	}
}

// diagnosisCases plant each kind of problem.
var diagnosisCases = []struct {
	name      string
	nodes     int
	problems  string
	stoppable string
	tolerated int
	change    func(*survey)
}{
	{"one node", 1, "", "", 0, func(*survey) {}},
	{"two nodes", 2, "", "b", 0, func(s *survey) { s.setState(1, internalv1.ReplicaState_REPLICA_STATE_CAUGHT_UP) }},
	{"three nodes", 3, "", "abc", 1, func(*survey) {}},
	{"five nodes", 5, "", "abcde", 2, func(s *survey) { s.setRegions("xxyyz") }},
	{"one of three is down", 3, "node_unreachable[c]", "c", 0, func(s *survey) { s.kill("c") }},
	{"one of five is down", 5, "node_unreachable[c]", "abcde", 1, func(s *survey) { s.kill("c") }},
	{"a region is down", 5, "region_unreachable[c d]", "cd", 0, func(s *survey) { s.setRegions("xxyyz"); s.kill("c"); s.kill("d") }},
	{"two regions", 3, "region_at_risk[]", "abc", 1, func(s *survey) { s.setRegions("xxy") }},
	{"no quorum", 3, "no_quorum[b c] node_unreachable[b c]", "", 0, func(s *survey) { s.kill("b"); s.kill("c"); s.replica("a").Current = false }},
	{"no leader", 1, "no_leader[a]", "", 0, func(s *survey) { s.replica("a").Current, s.replica("a").Leads = false, false }},
	{"slow shard", 1, "shard_slow[a]", "", 0, func(s *survey) { s.replica("a").Current = false }},
	{"behind", 3, "replica_behind[b]", "b", 0, func(s *survey) { s.replica("b").Current = false }},
	{"another replica runs", 3, "replica_behind[b]", "b", 0, func(s *survey) { s.replica("b").Replica = 9 }},
	{"halted", 3, "replica_halted[b]", "b", 0, func(s *survey) { s.replica("b").Halted = true }},
	{"diverged", 3, "replicas_differ[b]", "b", 0, func(s *survey) { s.replica("b").Differs = true }},
	{"stopping", 3, "node_not_serving[b]", "b", 0, func(s *survey) { s.health("b").Activity = "stopping" }},
	{"damaged", 3, "files_damaged[b]", "b", 0, func(s *survey) { s.health("b").Damage = "100%" }},
	{"two full disks", 3, "disk_full[b c]", "bc", 0, func(s *survey) { s.health("b").ReadOnly, s.health("c").ReadOnly = true, true }},
	{"low disk", 3, "disk_low[b]", "abc", 1, func(s *survey) { s.health("b").DiskUsableBytes, s.health("b").DiskSizeBytes = 9, 100 }},
	{"tenant fills a disk", 3, "disk_filled_by_tenant[b]", "abc", 1, func(s *survey) {
		s.health("b").Restrained = []*internalv1.RestrainedTenant{{Name: "acme", FillsDisk: true}}
	}},
	{"history shorter than the backup interval", 1, "backup_history_gap[a]", "", 0, func(s *survey) {
		s.health("a").Backup = &internalv1.BackupHealth{Responsible: true, IntervalMs: 1e6}
		s.health("a").Restrained = []*internalv1.RestrainedTenant{{Name: "acme", ShortenedMs: 1, KeptMs: 6e5}}
	}},
	{"lossy", 3, "node_unreliable[b]", "abc", 1, func(s *survey) { s.health("b").Fault = string(links.FaultPacketLoss) }},
	{"set aside", 3, "replica_set_aside[b]", "abc", 1, func(s *survey) { s.health("b").SetAside = 1 }},
	{"quarantine", 3, "namespace_quarantined[]", "abc", 1, func(s *survey) { s.replica("b").Quarantined = 1 }},
	{"relay", 3, "link_broken[a b]", "ab", 0, func(s *survey) {
		s.Links = []links.Broken{{From: "a", To: "b", Via: "c"}, {From: "b", To: "a", Via: "c"}}
	}},
	{"unconfirmed layout", 3, "", "", 1, func(s *survey) { s.Confirmed = false }},
	{"promotion", 4, "", "", 1, func(s *survey) { s.setState(3, internalv1.ReplicaState_REPLICA_STATE_PROMOTING) }},
	{"removal of a dead voter", 4, "node_unreachable[d]", "", 0, func(s *survey) { s.setState(3, internalv1.ReplicaState_REPLICA_STATE_REMOVING); s.kill("d") }},
	{"removed node", 3, "under_replicated[]", "", 0, func(s *survey) { s.Directory.Nodes["c"].State = internalv1.NodeState_NODE_STATE_REMOVED }},
	{"own clock", 3, "clock_skew[a]", "abc", 1, func(s *survey) {
		s.Reports["b"], s.Reports["c"] = diagnosis.Report{Health: s.health("b"), Skew: time.Hour}, diagnosis.Report{Health: s.health("c"), Skew: time.Hour}
	}},
	{"certificates", 3, "certificate_expiring[b]", "abc", 1, func(s *survey) {
		s.health("a").CertificateEndMs, s.health("b").CertificateEndMs = s.Now.AddDate(0, 0, 22).UnixMilli(), s.Now.AddDate(0, 0, 20).UnixMilli()
	}},
	{"worst first", 3, "certificate_expired[b] disk_slow[a] placement_paused[]", "abc", 1, func(s *survey) {
		s.health("a").SlowDisk, s.health("b").CertificateEndMs, s.Directory.Cluster.Pause = true, 1, &internalv1.PlacementPause{Reason: "acme"}
	}},
	{"failed backup", 3, "backup_failing[a] backup_not_configured[b c]", "abc", 1, func(s *survey) {
		s.health("a").Backup = &internalv1.BackupHealth{Responsible: true, Failing: true}
	}},
	{"old backup", 1, "backup_overdue[a]", "", 0, func(s *survey) {
		s.health("a").Backup = &internalv1.BackupHealth{Responsible: true, IntervalMs: 1e6, AgeMs: 1e7}
	}},
	{"first backup", 1, "backup_missing[a]", "", 0, func(s *survey) {
		s.health("a").Backup = &internalv1.BackupHealth{Responsible: true, AgeMs: -1, WaitingMs: 1e6}
	}},
	{"unmounted backups", 1, "backup_location_lost[a] backup_prune_failing[a]", "", 0, func(s *survey) {
		s.health("a").Backup = &internalv1.BackupHealth{Responsible: true, LocationLost: true, PruneFailing: true}
	}},
	{"backups without a key", 1, "backup_key_not_configured[a]", "", 0, func(s *survey) {
		s.health("a").Backup = &internalv1.BackupHealth{Encrypted: true, LacksKeys: true}
	}},
	{"backups without secrets", 1, "backup_lacks_secrets[]", "", 0, func(s *survey) { s.Directory.Cluster.BackupLacksPairKey = true }},
	{"replica move", 3, "move_stuck[]", "", 1, func(s *survey) { s.Directory.Placements[2].Move = &internalv1.ReplicaMove{SinceMs: 1} }},
	{"drain", 3, "drain_stuck[c]", "abc", 1, func(s *survey) { s.Directory.Nodes["c"].Drain = &internalv1.NodeDrain{SinceMs: 1} }},
	{"namespace move", 3, "move_stuck[]", "abc", 1, func(s *survey) {
		s.Moves = []*internalv1.NamespaceMoveRecord{{Tenant: "acme", FromShardId: 2, ToShardId: 3, SinceMs: 1}}
	}},
	{"long backup", 3, "", "abc", 1, func(s *survey) { s.Moves = []*internalv1.NamespaceMoveRecord{{FromShardId: 2, SinceMs: 1}} }},
	{"upgrade", 3, "versions_differ[]", "abc", 1, func(s *survey) { s.Directory.Nodes["c"].Version = "2" }},
	{"direct upgrade", 3, "upgrade_incomplete[]", "abc", 1, func(s *survey) { s.Directory.Cluster.Level = 11 }},
	{"hold", 3, "upgrade_held[]", "abc", 1, func(s *survey) { s.Directory.Cluster.UpgradeHold = &internalv1.UpgradeHold{Reason: "acme"} }},
	{"three of five disks are full", 5, "disk_full[c d e]", "abcde", 1, func(s *survey) {
		s.health("c").ReadOnly, s.health("d").ReadOnly, s.health("e").ReadOnly = true, true, true
	}},
	{"a link of five has no detour", 5, "link_broken[a b]", "abcde", 1, func(s *survey) { s.Links = []links.Broken{{From: "a", To: "b"}} }},
	{"hung disk", 3, "disk_hung[b]", "b", 0, func(s *survey) { s.health("b").HungDisk = true }},
	{"halted shard", 1, "shard_halted[a]", "", 0, func(s *survey) { s.replica("a").Current, s.replica("a").Halted = false, true }},
	{"no shards", 1, "cluster_unknown[]", "", 0, func(s *survey) { s.Directory.Placements, s.Confirmed = nil, false }},
	{"broken key", 3, "restart_blocked[b]", "ac", 1, func(s *survey) { s.health("b").RestartObstacle = "100% of its keys are invalid" }},
}

// TestEveryKindOfProblemHasACase finds the kinds in the package's source, so that a new kind fails until it has a case.
func TestEveryKindOfProblemHasACase(t *testing.T) {
	t.Parallel()
	var planted []string
	for _, test := range diagnosisCases {
		planted = append(planted, regexp.MustCompile(`\w+\[`).FindAllString(test.problems, -1)...)
	}
	files, err := filepath.Glob("*.go")
	require.NoError(t, err)
	var source []byte
	for _, file := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		source = append(source, text...)
	}
	uses := regexp.MustCompile(`\bKind(?::|[\w., ]* =) ([^,\s]+)`).FindAllSubmatch(source, -1)
	require.NotEmpty(t, uses)
	for _, use := range uses {
		kind := use[1]
		if constant := regexp.MustCompile(`\b` + regexp.QuoteMeta(string(kind)) + ` += ("\w+")`).FindSubmatch(source); constant != nil {
			kind = constant[1]
		}
		require.Contains(t, planted, strings.Trim(string(kind), `"`)+"[", "add a case to diagnosisCases")
	}
}

func TestDiagnose(t *testing.T) {
	t.Parallel()
	for _, test := range diagnosisCases {
		t.Run(test.name, func(t *testing.T) {
			s := healthy(test.nodes)
			test.change(s)
			status := diagnosis.Diagnose(s.Survey)
			var problems, stoppable []string
			for _, p := range status.GetProblems() {
				problems = append(problems, fmt.Sprint(p.GetKind(), p.GetNodes()))
				require.NotEmpty(t, p.GetImpact())
				require.NotEmpty(t, p.GetNextStep())
				p.Namespaces = nil
			}
			for _, n := range status.GetNodes() {
				if n.GetOkToStop() {
					stoppable = append(stoppable, n.GetName())
				}
			}
			require.Equal(t, test.problems, strings.Join(problems, " "))
			require.Equal(t, test.problems == "", status.GetVerdict() == diagnosis.Healthy)
			require.Equal(t, test.stoppable, strings.Join(stoppable, ""))
			require.EqualValues(t, test.tolerated, status.GetToleratedNodeFailures())
			require.NotRegexp(t, "acme|%!|%s", status.String())
		})
	}
}
