package tidy

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReleaseScriptCanRunSelectedStagesAndSkipsThoseThatPassed(t *testing.T) {
	t.Parallel()
	script, err := filepath.Abs("../release-check.sh")
	require.NoError(t, err)
	dir := t.TempDir()
	write := func(name, text string) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	run := func(wantStatus int, line string) string {
		cmd := exec.CommandContext(t.Context(), "bash", "-c", line)
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "CHECK=" + script}
		output, err := cmd.CombinedOutput()
		require.Equal(t, wantStatus, cmd.ProcessState.ExitCode(), "%v: %s", err, output)
		return string(output)
	}
	const check, commit = `"$CHECK" first second third`, "git add -A && git -c user.name=test -c user.email=test@example.com commit -qm test"
	write("Makefile", "first third:\n\t@echo running $@\nsecond:\n\t@test -e bin/repaired\ncheck:\n\t+@$(CHECK) second\n")
	write(".gitignore", "bin\n")
	run(0, "git init -q && "+commit)

	require.Contains(t, run(2, "STAGES=fourth "+check), "unknown stage fourth")
	require.Contains(t, run(2, "make -n check"), "record no results")
	require.Regexp(t, `first +ok .*\nsecond +not run\nthird +not run`, run(0, "STAGES=first "+check))
	output := run(1, check)
	require.NotContains(t, output, "running first")
	require.Regexp(t, `first +ok .*\nsecond +FAILED .*\nthird +ok`, output)
	write("bin/repaired", "")
	require.Regexp(t, `second +ok .*failed earlier`, run(0, check))

	write("new", "")
	require.Contains(t, run(2, check), "commit or stash")
	require.Contains(t, run(0, commit+" && "+check), "running first")
}
