package recovery

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnotherUsersDirectoryIsRejected(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, checkOwner(dir, os.Geteuid()))
	require.ErrorContains(t, checkOwner(dir, os.Geteuid()+1), "run 'sudo -u ")
}
