package harness

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestEtcdCanBeBuilt resolves all of etcd's dependencies. Otherwise a missing go.sum entry would go unnoticed until the
// benchmark builds etcd.
func TestEtcdCanBeBuilt(t *testing.T) {
	output, err := exec.CommandContext(t.Context(), "go", "list", "-deps", etcdPackage).CombinedOutput()
	require.NoError(t, err, "run go mod tidy: %s", output)
}
