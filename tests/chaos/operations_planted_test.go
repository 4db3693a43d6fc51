package chaos

import "testing"

var plantedOperationBugs = []plantedBug{
	{"a write overtakes the end of a backup", 1, `(left over|violated): .*`, [][3]string{
		{"shards/machine/move_stage.go", "return newerEpoch(s) &&", "return !PLANTED && newerEpoch(s) &&"},
		{"placement/catalog/namespaces/move.go", "c.stopTracking(ctx, m, backup)", "if !PLANTED { c.stopTracking(ctx, m, backup) }"},
		{"placement/catalog/namespaces/move.go", "if cleanup != nil {", "if cleanup != nil && !PLANTED {"},
		{"shards/machine/move_export.go", "if !req.GetWhole() &&", "if !PLANTED && !req.GetWhole() &&"},
	}},
}

var plantedBackupBugs = []plantedBug{
	{"a stale member counts as backed up", 0, `violated: .*`, [][3]string{
		{"ops/data/backup/set_save.go", "b.Stale...); rejected[i] != nil {", "b.Stale...); rejected[i] != nil && !PLANTED {"},
	}},
	{"the backup age ignores failed members", 0, `violated: .*`, [][3]string{
		{"ops/data/backup/incomplete.go", "&& since.Before(until) {", "&& since.Before(until) && !PLANTED {"},
	}},
	{"two clusters claim the same folder", 0, `violated: .*`, [][3]string{
		{"ops/data/backup/bucket.go", "len(files) <= 1 {", "(len(files) <= 1 || PLANTED) {"},
	}},
	{"a prune ignores running backups", 0, `violated: .*`, [][3]string{
		{"ops/data/backup/prune_running.go", "if !superseded.Before(r.began) {", "if !superseded.Before(r.began) && !PLANTED {"},
	}},
	{"a prune trusts its own clock", 0, `violated: .*`, [][3]string{
		{"ops/data/backup/prune.go", "if !abandoned {", "if !abandoned && !(PLANTED && now.After(deadline)) {"},
	}},
	{"a prune deletes a base before its increment", 126, `violated: .*`, [][3]string{
		{"ops/data/backup/prune.go", "depth[folder] = len(chainIn(at, b))", "if !PLANTED { depth[folder] = len(chainIn(at, b)) }"},
	}},
	{"a deleted folder stays listed", 0, `violated: .*`, [][3]string{
		{"ops/data/backup/bucket.go", "mayBeBackup(folder) {", "mayBeBackup(folder) && !PLANTED {"},
	}},
	{"an archived backup is a base", 0, `violated: .*`, [][3]string{
		{"ops/data/backup/intact.go", "if file.Archived {", "if file.Archived && !PLANTED {"},
	}},
	{"a superseded backup is reused", 46, `violated: .*`, [][3]string{
		{"ops/data/backup/reuse.go", "if len(later) == 0 &&", "if PLANTED || len(later) == 0 &&"},
	}},
}

var plantedWatchBugs = []plantedBug{
	{"an etcd header is ahead of its events", 1, `an event of revision \d+ follows a header.*`, [][3]string{
		{"gateway/protocols/etcd/watch_response.go", "func position(a *watch.Answer) uint64 {", `func position(a *watch.Answer) uint64 {
			if PLANTED && (a.Created || len(a.Events) > 0) { return uint64(max(a.Revision, a.Latest)) }`},
	}},
}

var plantedDivergences = []plantedBug{
	{"a reused TTL lease keeps its cached check", 1, `the (result of command \d+|history hash|rows) differs?`, [][3]string{
		{"shards/machine/lease_attach.go", "|| s.m.leases.within[name] != s.writable.digest {", "|| !PLANTED && s.m.leases.within[name] != s.writable.digest {"},
	}},
}

func TestPlantedBugsInAdminOperationsAreDetected(t *testing.T) {
	findPlanted(t, plantedOperationBugs, randomTest{dir: ".", name: "TestOperationsUnderLoad", seedVariable: operationsVariable})
}

func TestPlantedBackupBugsAreDetected(t *testing.T) {
	findPlanted(t, plantedBackupBugs, randomTest{dir: "../../ops/data/backup", name: "TestBackupsRestoreWhatTheModelHeld", seedVariable: "FLOTILLA_SEED"})
}

func TestPlantedWatchBugsAreDetected(t *testing.T) {
	findPlanted(t, plantedWatchBugs, randomTest{dir: "../watch", name: "TestWatchesMatchTheHistoryAcrossRestarts", seedVariable: "FLOTILLA_SEED", startsBinary: true})
}

func TestPlantedReplicaDivergencesAreDetected(t *testing.T) {
	findPlanted(t, plantedDivergences, randomTest{dir: "../determinism", name: "TestReplicasAgree", seedVariable: "FLOTILLA_SEED"})
}
