package chaos

import "testing"

var plantedOperationBugs = []plantedBug{
	{"a write overtakes the end of a backup", 1, `(left over|violated): .*`, [][3]string{
		{"shards/machine/move_stage.go", "return newerEpoch(s) &&", "return !PLANTED && newerEpoch(s) &&"},
		{"catalog/move.go", "c.stopTracking(ctx, m, backup)", "if !PLANTED { c.stopTracking(ctx, m, backup) }"},
		{"catalog/move.go", "if cleanup != nil {", "if cleanup != nil && !PLANTED {"},
		{"shards/machine/move_export.go", "if !req.GetWhole() &&", "if !PLANTED && !req.GetWhole() &&"},
	}},
}

var plantedWatchBugs = []plantedBug{
	{"an etcd header is ahead of its events", 1, `an event of revision \d+ follows a header.*`, [][3]string{
		{"gateway/etcd/watch_response.go", "func position(a *watch.Answer) uint64 {", `func position(a *watch.Answer) uint64 {
			if PLANTED && (a.Created || len(a.Events) > 0) { return uint64(max(a.Revision, a.Latest)) }`},
	}},
}

var plantedDivergences = []plantedBug{
	{"a reused TTL lease keeps its cached check", 1, `the (result of command \d+|history hash|rows) differs?`, [][3]string{
		{"shards/machine/lease_attach.go", "|| s.m.leases.within[name] != s.writable.digest {", "|| !PLANTED && s.m.leases.within[name] != s.writable.digest {"},
	}},
}

func TestPlantedOperationBugs(t *testing.T) {
	findPlanted(t, plantedOperationBugs, randomTest{dir: ".", name: "TestOperationsUnderLoad", seedVariable: operationsVariable})
}

func TestPlantedWatchBugs(t *testing.T) {
	findPlanted(t, plantedWatchBugs, randomTest{dir: "../watch", name: "TestWatchesShowWhatHappened", seedVariable: "FLOTILLA_SEED", startsBinary: true})
}

func TestPlantedDivergences(t *testing.T) {
	findPlanted(t, plantedDivergences, randomTest{dir: "../determinism", name: "TestReplicasAgree", seedVariable: "FLOTILLA_SEED"})
}
