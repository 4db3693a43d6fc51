package process

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Integration skips a test that needs third-party programs or heavy modules, except in make test-integration.
func Integration(t *testing.T) {
	t.Helper()
	require.True(t, strings.HasPrefix(t.Name(), "TestIntegration"), "make test-integration selects tests by the prefix TestIntegration")
	if os.Getenv("FLOTILLA_INTEGRATION") == "" {
		t.Skip("make test-integration runs it")
	}
}

// Installed returns the path of a program that an integration test needs. The test fails if it is missing.
func Installed(t *testing.T, program string) string {
	t.Helper()
	Integration(t)
	path, err := exec.LookPath(program)
	if err != nil {
		path, err = exec.LookPath("/usr/sbin/" + program)
	}
	require.NoError(t, err, "install %s", program)
	return path
}
