package harness

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestEtcdCanBeBuilt finds all that etcd is built from, which the benchmark does when it starts: a sum that is missing
// in go.sum would show only then.
func TestEtcdCanBeBuilt(t *testing.T) {
	output, err := exec.CommandContext(t.Context(), "go", "list", "-deps", etcdPackage).CombinedOutput()
	require.NoError(t, err, "run go mod tidy: %s", output)
}
