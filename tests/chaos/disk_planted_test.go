package chaos

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// plantedVariable names the environment variable that selects which deliberately injected (planted) bug is active. One build contains all
// of those bugs.
const plantedVariable = "FLOTILLA_PLANTED_BUG"

// A plantedBug is a bug that is deliberately patched into the source, to check that a randomized test detects it.
type plantedBug struct {
	name string
	// firstSeed is the first seed to try. It also selects the cluster size, because seeds that differ by a multiple of four use the same
	// size.
	firstSeed uint64
	// symptom matches the test failure that the bug causes.
	symptom string
	// edits lists the source changes. Each change consists of a file, the text to find and its replacement. In the replacement, PLANTED
	// is true if the bug is active.
	edits [][3]string
}

const (
	lostWrites = `has diverged|violated: |has lost or changed`
	lostLog    = lostWrites + `|flotilla: .*the Raft log is damaged`
)

var plantedBugs = []plantedBug{
	{"a commit is announced before it is synced", 1, lostWrites, [][3]string{
		{"shards/host/internal/engine/gate.go", "if m.Type == raftpb.Replicate &&", "if m.Type == raftpb.Replicate && !PLANTED &&"},
	}},
	{"a truncated log is taken for a torn write", 2, lostWrites, [][3]string{
		{"shards/raft/raftlog/open.go", "case !end.before(found.length):", "case !end.before(found.length) || PLANTED:"},
	}},
	{"a write is trusted after its sync has failed", 0, lostLog, [][3]string{
		{"shards/raft/raftlog/open.go", "if found.length.before(s.end()) {", "if found.length.before(s.end()) && !PLANTED {"},
	}},
	{"the state and the log are not compared", 0, `accepts no write|panic:`, [][3]string{
		{"shards/host/verify.go", "last < applied {", "last < applied && !PLANTED {"},
		{"shards/host/verify.go", "if applied >= flushed {", "if applied >= flushed || PLANTED {"},
		{"shards/host/supervisor.go", "last < applied {", "last < applied && !PLANTED {"},
	}},
	{"the log is not synced", 0, lostLog, [][3]string{
		{"shards/raft/raftlog/store.go", "if err := s.synced(s.active.sync());", "if PLANTED {} else if err := s.synced(s.active.sync());"},
	}},
	{"the directory of the log is not synced for a new segment", 0, lostLog, [][3]string{
		{"shards/raft/raftlog/tidy.go", "err = s.dir.sync()", "if !PLANTED { err = s.dir.sync() }"},
	}},
	{"the directory of the store is not synced", 0, `flotilla: .*the store is damaged`, [][3]string{
		{"shards/store/durable.go", "if err := d.File.Sync();", "if PLANTED {} else if err := d.File.Sync();"},
	}},
}

// plantBugs returns the edited source files, keyed by path. The files contain all the injected bugs at once, so that the tests can share
// their compiled packages.
func plantBugs(t *testing.T) map[string]string {
	t.Helper()
	sources := make(map[string]string)
	for _, bug := range slices.Concat(plantedBugs, plantedOutages, plantedOperationBugs, plantedBackupBugs, plantedWatchBugs, plantedDivergences) {
		for _, edit := range bug.edits {
			path, err := filepath.Abs(filepath.Join("../..", edit[0]))
			require.NoError(t, err)
			if sources[path] == "" {
				source, err := os.ReadFile(path)
				require.NoError(t, err)
				sources[path] = strings.Replace(string(source), "import (", `import (plantedOS "os"`, 1)
			}
			require.Equal(t, 1, strings.Count(sources[path], edit[1]), "%s has changed: update the edit of %q", edit[0], bug.name)
			active := fmt.Sprintf("(plantedOS.Getenv(%q) == %q)", plantedVariable, bug.name)
			sources[path] = strings.Replace(sources[path], edit[1], strings.ReplaceAll(edit[2], "PLANTED", active), 1)
		}
	}
	return sources
}

func TestPlantedBugPatchesStillApplyToTheSource(t *testing.T) {
	require.NotEmpty(t, plantBugs(t))
}

func TestPlantedDiskBugs(t *testing.T) {
	findPlanted(t, plantedBugs, randomTest{dir: ".", name: "TestDiskFaults", seedVariable: schedulesVariable})
}

// A randomTest is a test whose seed comes from an environment variable.
type randomTest struct {
	dir, name, seedVariable string
	// startsBinary is set if the test's nodes are real processes.
	startsBinary bool
}

// findPlanted searches for a seed that exposes each deliberately injected bug. With that seed, the test must fail if the bug is active
// and pass otherwise.
func findPlanted(t *testing.T, bugs []plantedBug, test randomTest) {
	t.Helper()
	if os.Getenv("FLOTILLA_PLANTED_BUGS") == "" {
		t.Skip("it builds the server again: run make chaos")
	}
	const schedulesMax = 60
	binary, server := buildPlanted(t, test.dir, "test", "-c", "-vet=off"), ""
	if test.startsBinary {
		server = buildPlanted(t, "../../ops/cmd/flotilla", "build")
	}
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			t.Parallel()
			run := func(seed uint64, bug string) (string, error) {
				cmd := exec.CommandContext(t.Context(), binary, "-test.run=^"+test.name+"$", "-test.timeout=5m")
				cmd.Dir, cmd.Env = test.dir, append(os.Environ(), fmt.Sprint(test.seedVariable, "=", seed), plantedVariable+"="+bug)
				if test.startsBinary { // a node does not inherit the test's environment
					script := filepath.Join(t.TempDir(), "flotilla")
					require.NoError(t, os.WriteFile(script, fmt.Appendf(nil, "#!/bin/sh\nexport %s=%q\nexec %q \"$@\"\n", plantedVariable, bug, server), 0o700))
					cmd.Env = append(cmd.Env, "FLOTILLA_PROGRAM="+script)
				}
				output, err := cmd.CombinedOutput()
				return string(output), err
			}
			for i := range uint64(schedulesMax) {
				seed := bug.firstSeed + 4*i
				if output, err := run(seed, bug.name); err != nil {
					symptom := regexp.MustCompile(bug.symptom).FindString(output)
					require.NotEmpty(t, symptom, "the schedule fails in an unexpected way:\n%s", output)
					t.Logf("found by schedule %d (seed %d): %s", i+1, seed, symptom)
					output, err = run(seed, "")
					require.NoError(t, err, "the schedule also fails without the bug:\n%s", output)
					return
				}
			}
			t.Errorf("%d schedules do not find the bug", schedulesMax)
		})
	}
}

// buildPlanted runs a go command that builds a package with the deliberately injected bugs.
func buildPlanted(t *testing.T, pkg string, command ...string) (binary string) {
	t.Helper()
	dir, replace := t.TempDir(), make(map[string]string)
	for path, source := range plantBugs(t) {
		replace[path] = filepath.Join(dir, fmt.Sprint(len(replace), ".go"))
		require.NoError(t, os.WriteFile(replace[path], []byte(source), 0o600))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(dir+"/overlay.json", overlay, 0o600))
	output, err := exec.CommandContext(t.Context(), "go", append(command, "-overlay", dir+"/overlay.json", "-o", dir+"/planted", pkg)...).CombinedOutput()
	require.NoError(t, err, "%s", output)
	return dir + "/planted"
}
