// Package integration marks the tests that make test leaves to make test-integration and make test-manual, because they need
// third-party programs or modules that take minutes to build.
package integration

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Enabled reports whether this run includes the integration tests.
func Enabled() bool { return os.Getenv("FLOTILLA_INTEGRATION") != "" }

// Test skips the test unless integration tests are enabled.
func Test(t *testing.T) {
	t.Helper()
	require.True(t, strings.HasPrefix(t.Name(), "TestIntegration"), "make test-integration selects tests by the prefix TestIntegration")
	if !Enabled() {
		t.Skip("make test-integration or make test-manual runs it")
	}
}

// Installed returns the path of a program that an integration test needs. The test fails if it is missing.
func Installed(t *testing.T, program string) string {
	t.Helper()
	Test(t)
	path, err := exec.LookPath(program)
	if err != nil {
		path, err = exec.LookPath("/usr/sbin/" + program)
	}
	require.NoError(t, err, "install %s", program)
	return path
}
