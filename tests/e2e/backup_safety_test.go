package e2e

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"filippo.io/age"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func statusOutput(t *testing.T, node *process.Process) string {
	t.Helper()
	return node.Home.Run(t, "status", "--ops-url", node.Info.OpsURL).Stdout
}

func TestRestoreOfAnotherTenantsBackupRequiresFrom(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev, place := process.Dev(t), t.TempDir()
		require.Contains(t, operate(t, dev, done, "tenant create beta"), "flk_")
		require.Equal(t, failed, dev.Home.Run(t, "backup", "verify", place).Code, "there is nothing to verify")
		operate(t, dev, done, "backup create dev/default "+place)
		require.Contains(t, operate(t, dev, usage, "backup restore "+place+" beta/live"), "--from dev/default")
		require.NotContains(t, operate(t, dev, done, "namespace list --tenant beta"), "live")
		operate(t, dev, usage, "backup restore "+place+" beta/live --from dev/default --api-keys new")
		operate(t, dev, done, "backup restore "+place+" beta/live --from dev/default")

		place = t.TempDir()
		operate(t, dev, done, "namespace delete default --tenant dev --yes")
		operate(t, dev, done, "backup create dev "+place) // its only folder
		require.Contains(t, operate(t, dev, usage, "backup restore "+place+" gamma --api-keys new"), "--from dev")
	})
}

// unreadable is a cluster in which the namespace "second" cannot be backed up.
type unreadable struct{ backup.Cluster }

func (u unreadable) BeginBackup(ctx context.Context, req *adminv1.BeginBackupRequest) (*adminv1.BeginBackupResponse, error) {
	if req.GetNamespace() == "second" {
		return nil, connect.NewError(connect.CodeInternal, errors.New("broken"))
	}
	return u.Cluster.BeginBackup(ctx, req)
}

func TestIncompleteBackupIsCompletedOrRejected(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		old, place := process.Dev(t), t.TempDir()
		acme := newBackedUpTenant(t, old, "acme")
		newBackedUpTenant(t, old, "beta")
		operate(t, old, done, "backup create --all "+place)
		operate(t, old, done, "namespace delete second --tenant beta --yes")
		operate(t, old, done, "namespace create second --tenant beta")
		set, _, err := (&backup.Copier{Cluster: unreadable{adminOf(t, old)}, Place: backup.Dir(place)}).SaveCluster(t.Context(), false)
		require.NoError(t, err)
		require.ElementsMatch(t, []string{"acme/second", "beta/second"}, set.Missing)
		old.Stop(t)

		node := process.Dev(t)
		for _, what := range []string{"--all", "beta"} {
			require.Contains(t, operate(t, node, failed, "backup restore --yes "+place+" "+what), "lacks beta/second (no other backup has it)")
		}
		require.Contains(t, operate(t, node, failed, "backup restore "+place+" dev/copy --from beta/second"), "is of a deleted namespace with that name")
		require.NotRegexp(t, "acme|beta", operate(t, node, done, "tenant list"))
		require.Regexp(t, `restoring acme/second from acme.second.\w+, as of \S+ \(\S+ older\)`, operate(t, node, done, "backup restore --all --yes --accept-data-loss "+place))
		acme.requireThere(t, node)
		require.NotContains(t, operate(t, node, done, "namespace list --tenant beta"), "second")
	})
}

func TestTenantRestoredBeforeItsClusterGetsItsUsageBack(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("hours must pass, which requires the fake clock")
		}
		old, place := process.Dev(t), t.TempDir()
		newBackedUpTenant(t, old, "first")
		acme := newBackedUpTenant(t, old, "acme")
		for range 2 {
			succeeds(clientOf(t, old, acme.key).Namespace("default").KV.Put(t.Context(), "large", make([]byte, 5000), nil))(t)
			old.Stop(t)
			<-time.After(3 * time.Hour)
			old.Start(t)
		}
		period := &flotillav1.GetUsageRequest{StartTime: timestampAt(-24 * time.Hour), EndTime: timestampAt(-time.Hour)}
		usageIn := func(node *process.Process) *flotillav1.Usage {
			return succeeds(tenantService(node, acme.key).GetUsage(t.Context(), period))(t).GetTotal()
		}
		before := usageIn(old)
		require.NotZero(t, before.GetRequests()*before.GetStoredByteSeconds())
		operate(t, old, done, "backup create --all "+place)
		old.Stop(t)

		node := process.Dev(t)
		operate(t, node, done, "backup restore "+place+" acme")
		require.Zero(t, proto.Size(usageIn(node)), "the original cluster may still bill it")
		require.NotContains(t, operate(t, node, done, "backup restore --all --yes "+place), "do not get their usage")
		require.True(t, proto.Equal(before, usageIn(node)), "expected %v, got %v", before, usageIn(node))
		own := succeeds(bearerClient(flotillav1connect.NewSettingsServiceClient, node.Info.APIURL, acme.key).ListAudit(t.Context(), &flotillav1.ListAuditRequest{}))(t)
		require.Contains(t, own.String(), "SetIssuer")
	})
}

// A node restarts without its encryption flag, and then without its share.
func TestAutomaticBackupsSurviveMistakesInARestart(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		share := filepath.Join(t.TempDir(), "share")
		flags := []string{"--data-shards", "1", "--backup-to", share, "--backup-every", "2s"}
		publicKey := succeeds(age.GenerateX25519Identity())(t).Recipient().String()
		node := process.Dev(t, append(flags, "--backup-encrypt-to", publicKey)...)
		waitForBackup := func() {
			sets := func() int { return len(succeeds(filepath.Glob(share + "/_cluster.*/manifest.json"))(t)) }
			before := sets()
			require.Eventually(t, func() bool { return sets() > before+1 }, 3*time.Minute, 100*time.Millisecond)
		}
		waitForStatus := func(text string) {
			require.Eventually(t, func() bool { return strings.Contains(statusOutput(t, node), text) }, time.Minute, 200*time.Millisecond)
		}
		waitForBackup()
		node.Stop(t)
		node.Start(t, flags...)
		waitForBackup()
		waitForStatus("no public key is configured")
		for _, subject := range []string{"--all", "dev", "dev/default"} {
			require.Contains(t, operate(t, node, usage, "backup create "+subject+" "+share), "add --encrypt-to")
		}
		operate(t, node, done, "backup create dev/default "+share+" --encrypt-to "+publicKey)
		node.Stop(t)
		for _, b := range succeeds(backup.List(t.Context(), backup.Dir(share)))(t) {
			require.True(t, b.Err != nil || len(b.EncryptedTo) > 0, b.Folder)
		}

		require.NoError(t, os.Rename(share, share+"-unmounted"))
		node.Start(t, flags...)
		waitForStatus("no longer has the cluster's backups")
		require.NoDirExists(t, share)
	})
}
