package tidy

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/tools/txtar"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
)

const repository = "../.."

func TestRepositoryPassesAllChecks(t *testing.T) {
	t.Parallel()
	tree, err := Load(repository)
	require.NoError(t, err)
	require.NotEmpty(t, tree.GoFiles())
	for _, check := range Checks() {
		t.Run(check.Name, func(t *testing.T) {
			t.Parallel()
			requireNoFindings(t, check, tree)
		})
	}
}

func TestEachRepositoryCheckDetectsAViolationOfItsRule(t *testing.T) {
	t.Parallel()
	for _, check := range Checks() {
		t.Run(check.Name, func(t *testing.T) {
			t.Parallel()
			requireCanFail(t, check, t.TempDir())
		})
	}
}

func TestIntegrationGeneratedCodeIsUpToDate(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	tree, err := Load(repository)
	require.NoError(t, err)
	requireNoFindings(t, generatedCheck(), tree)
	root := t.TempDir()
	copyGeneratorInput(t, root)
	requireCanFail(t, generatedCheck(), root)
}

func requireNoFindings(t *testing.T, check Check, tree *Tree) {
	t.Helper()
	findings, err := check.Run(tree)
	require.NoError(t, err)
	sortFindings(findings)
	for _, finding := range findings {
		t.Error(finding)
	}
}

// requireCanFail runs a repository check on a small source tree that violates the check's rule. The tree is an archive in testdata, which
// is unpacked into the directory `root`. The archive's file "want" lists the expected findings.
func requireCanFail(t *testing.T, check Check, root string) {
	t.Helper()
	archive, err := txtar.ParseFile("testdata/" + check.Name + ".txtar")
	require.NoError(t, err)
	want := plant(t, archive, root)
	tree, err := Load(root)
	require.NoError(t, err)
	findings, err := check.Run(tree)
	require.NoError(t, err)
	sortFindings(findings)
	var got []string
	for _, finding := range findings {
		require.NotEmpty(t, finding.Why)
		got = append(got, finding.Place())
	}
	require.NotEmpty(t, want)
	require.Equal(t, want, got)
}

// The deterministic state machine must not link server code, even through generated code.
func TestStateMachineDoesNotDependOnServerCode(t *testing.T) {
	t.Parallel()
	linked := linkedBy(t, "shards/machine")
	require.Contains(t, linked, "github.com/flotillakv/flotilla/shards/mvcc")
	require.NotContains(t, linked, "net/http")
}

// The gateway must not depend on the package that hosts shards, or on the Raft library. It uses only the types in the `shards` package,
// and the node supplies their implementation.
func TestGatewayDoesNotDependOnTheShardHostPackageOrRaft(t *testing.T) {
	t.Parallel()
	linked := linkedBy(t, "gateway/...")
	require.Contains(t, linked, "github.com/flotillakv/flotilla/placement")
	require.NotContains(t, linked, "github.com/flotillakv/flotilla/shards/host")
	require.NotContains(t, linked, "github.com/lni/dragonboat/v4")
}

func linkedBy(t *testing.T, packages string) []string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", repository+"/"+packages).Output()
	require.NoError(t, err)
	return strings.Fields(string(out))
}

// The plant function unpacks the archive into the directory `root`, and returns the expected findings from the archive's file "want".
func plant(t *testing.T, archive *txtar.Archive, root string) (want []string) {
	t.Helper()
	for _, file := range archive.Files {
		if file.Name == "want" {
			want = strings.Split(strings.TrimSpace(string(file.Data)), "\n")
			continue
		}
		name := filepath.Join(root, filepath.FromSlash(file.Name))
		require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
		require.NoError(t, os.WriteFile(name, file.Data, 0o600))
	}
	return want
}

// copyGeneratorInput copies the generator's inputs and outputs.
func copyGeneratorInput(t *testing.T, root string) {
	t.Helper()
	for _, dir := range []string{"proto", "ops/tools"} {
		require.NoError(t, os.CopyFS(filepath.Join(root, dir), os.DirFS(filepath.Join(repository, dir))))
	}
	for _, name := range []string{"buf.yaml", "buf.gen.yaml"} {
		data, err := os.ReadFile(filepath.Join(repository, name))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(root, name), data, 0o600))
	}
}

func TestSplitNameBreaksAnIdentifierIntoWords(t *testing.T) {
	t.Parallel()
	tests := map[string][]string{
		"Put":             {"put"},
		"RangeStream":     {"range", "stream"},
		"DLQDepthMax":     {"dlq", "depth", "max"},
		"Reason_NOT_HERE": {"reason", "not", "here"},
		"TenantID":        {"tenant", "id"},
		"":                nil,
	}
	for name, want := range tests {
		require.Equal(t, want, splitName(name), name)
	}
}
