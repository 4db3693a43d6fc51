package e2e

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestRepeatedRestoreDoesNotBringBackDeletedOperators deletes an operator after a cluster restore, and checks that repeating the restore
// does not bring the operator back.
func TestRepeatedRestoreDoesNotBringBackDeletedOperators(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		remove := func(node *process.Process, tenant string) {
			operate(t, node, done, "tenant delete --grace 0 --yes "+tenant)
			require.Eventually(t, func() bool { return node.Home.Run(t, "tenant", "get", tenant).Code == notFound }, time.Minute, 50*time.Millisecond)
		}
		old, empty, withTenant := process.Dev(t), t.TempDir(), t.TempDir()
		operate(t, old, done, "operator create eve --role operator")
		remove(old, "dev")
		operate(t, old, done, "backup create --all "+empty)
		operate(t, old, done, "tenant create acme")
		operate(t, old, done, "backup create --all "+withTenant)
		old.Stop(t)

		node := process.Dev(t)
		operate(t, node, done, "backup restore --all "+empty)
		operate(t, node, done, "operator delete eve")
		require.Contains(t, operate(t, node, failed, "backup restore --all "+empty), "already restored")
		require.NotContains(t, operate(t, node, done, "operator list"), "eve")

		operate(t, node, done, "backup restore --all "+withTenant)
		operate(t, node, done, "operator delete eve")
		remove(node, "acme")
		require.Contains(t, operate(t, node, done, "backup restore --all "+withTenant), "restoring acme")
		require.NotContains(t, operate(t, node, done, "operator list"), "eve")

		remove(node, "acme")
		require.Contains(t, operate(t, node, done, "backup restore --all --api-keys new "+withTenant), "restores no API keys, AWS access keys, etcd users")
	})
}
