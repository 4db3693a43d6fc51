package e2e

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// packedBackup is the output of `backup create -o json` for a packed backup.
type packedBackup struct {
	Path, Base string
	Members    int
	Time       time.Time
	Packed     struct{ Tenants, Namespaces int }
}

// TestLargeClusterBackupIsPacked checks that a large backup is packed into few files, that the next backup is incremental, and that
// both restore.
func TestLargeClusterBackupIsPacked(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node, place := process.Dev(t), filepath.Join(t.TempDir(), "backups")
		run := func(node *process.Process, code int, want, args string) string {
			t.Helper()
			result := node.Home.Run(t, strings.Fields(args)...)
			require.Equal(t, code, result.Code, "%s: stdout %s\nstderr %s", args, result.Stdout, result.Stderr)
			require.Contains(t, result.Stdout+result.Stderr, want, args)
			return strings.TrimSpace(result.Stdout)
		}
		backUp := func() (made packedBackup) {
			t.Helper()
			require.NoError(t, json.Unmarshal([]byte(run(node, done, "packed", "backup create --all --incremental -o json "+place)), &made))
			return made
		}
		put := func(key, namespace, name, value string) {
			t.Helper()
			_, err := clientOf(t, node, key).Namespace(namespace).KV.Put(t.Context(), name, []byte(value), nil)
			require.NoError(t, err)
		}
		requireValue := func(node *process.Process, key, namespace, name, want string) {
			t.Helper()
			found, err := clientOf(t, node, key).Namespace(namespace).KV.Get(t.Context(), name, nil)
			require.NoError(t, err)
			require.Equal(t, want, string(found.Value))
		}

		acme := newBackedUpTenant(t, node, "acme")
		// "acme-2" sorts after "acme", but "acme-2/default" sorts before "acme/default". The backup must not rely on the two orders
		// agreeing.
		other := run(node, done, "flk_", "tenant create acme-2 --plan unlimited")
		run(node, done, "", "namespace create --tenant acme-2 large doomed")
		large := strings.Repeat("x", 300<<10)
		put(other, "large", "k", large)
		put(other, "default", "k", "first")
		put(other, "doomed", "k", "kept")
		run(node, done, "", "tenant create filler --plan unlimited")
		for batch := range 5 {
			args := "namespace create --tenant filler"
			for i := range 100 {
				args += fmt.Sprint(" n", batch*100+i)
			}
			run(node, done, "", args)
		}
		first := backUp()
		require.Empty(t, first.Base)
		require.Equal(t, 4, first.Packed.Tenants)
		require.Equal(t, 507, first.Packed.Namespaces)
		require.Equal(t, 1, first.Members)
		idle := backUp()
		require.Equal(t, filepath.Base(first.Path), idle.Base)
		require.Zero(t, idle.Packed, "a backup changes nothing")

		put(other, "default", "k", "second")
		late := run(node, done, "flk_", "key create --tenant acme-2")
		run(node, done, "", "namespace delete --tenant acme-2 doomed --yes")
		run(node, done, "", "tenant delete filler --grace 1h")
		last := backUp()
		require.Equal(t, struct{ Tenants, Namespaces int }{2, 2}, last.Packed)
		require.Zero(t, last.Members)

		run(node, done, "restored acme-2/now from acme-2/default", "backup restore "+place+" acme-2/now --from acme-2/default")
		requireValue(node, other, "now", "k", "second")
		run(node, done, "", "backup restore "+place+" acme-2/then --from acme-2/default --at "+idle.Time.Format(time.RFC3339Nano))
		requireValue(node, other, "then", "k", "first")
		run(node, done, "", "backup restore "+place+" acme-2/doomed")
		requireValue(node, other, "doomed", "k", "kept")
		run(node, usage, "acme-2/doomed", "backup restore "+last.Path+" acme-2/again --from acme-2/doomed")
		run(node, usage, "acme-2/never", "backup restore "+place+" acme-2/never")
		var restored []struct {
			APIKey string `json:"api_key"`
		}
		require.NoError(t, json.Unmarshal([]byte(run(node, done, "copy", "backup restore "+place+" copy --from acme --api-keys new -o json")), &restored))
		requireData(t, node, restored[0].APIKey)

		run(node, done, "needed by", "backup prune "+place+" --keep-last 1 --yes")
		run(node, done, "2 tenants and 2 namespaces changed", "backup verify "+place)
		fresh := process.Dev(t)
		run(fresh, done, "acme-2", "backup restore "+place+" --all --yes")
		acme.requireThere(t, fresh)
		run(fresh, done, "RestoreTenants", "audit list --tenant acme -o json")
		requireValue(fresh, late, "default", "k", "second")
		requireValue(fresh, other, "large", "k", large)
		_, err := clientOf(t, fresh, other).Namespace("doomed").KV.Get(t.Context(), "k", nil)
		require.ErrorIs(t, err, flotilla.ErrNamespaceNotFound)
		run(fresh, notFound, "", "tenant get filler")

		require.NoError(t, os.Truncate(filepath.Join(first.Path, "namespaces-000002.zst"), 10))
		run(node, failed, "namespaces-000002.zst is truncated", "backup restore "+place+" acme-2/damaged --from acme/second")
		require.Empty(t, backUp().Base, "a damaged backup is not used as the base of an incremental backup")
	})
}

// TestBillListsEveryTenantWithUsage checks that the bill lists each tenant with its own usage.
func TestBillListsEveryTenantWithUsage(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		run := func(args string) string {
			t.Helper()
			result := node.Home.Run(t, strings.Fields(args)...)
			require.Equal(t, done, result.Code, result.Stderr)
			return result.Stdout
		}
		month := time.Now().UTC().Format("2006-01")
		for _, name := range []string{"acme", "left"} {
			newBackedUpTenant(t, node, name)
			run("tenant usage " + name) // this usually makes the node flush its usage
		}
		run("tenant create idle")
		run("tenant delete left --grace 0 --yes")
		require.Eventually(t, func() bool { return node.Home.Run(t, "tenant", "get", "left").Code == notFound }, time.Minute, 50*time.Millisecond)
		want := map[string]string{"tenant": "plan removed write_units", "acme": "free false 4", "left": "free true 4"}
		billed := make(map[string]string)
		for end := time.Now().Add(time.Minute); fmt.Sprint(billed) != fmt.Sprint(want) && time.Now().Before(end); { // a node flushes its usage every ten seconds
			rows, err := csv.NewReader(strings.NewReader(run("tenant bill --csv --month " + month))).ReadAll()
			require.NoError(t, err)
			for _, row := range rows {
				billed[row[0]] = strings.Join([]string{row[2], row[3], row[6]}, " ")
			}
			delete(billed, "dev")
		}
		if month != time.Now().UTC().Format("2006-01") {
			t.Skip("the month has ended meanwhile")
		}
		require.Equal(t, want, billed)
		require.Contains(t, run("tenant bill"), "left (number ")
		require.Equal(t, "[]\n", run("tenant bill --month 2020-2 -o json"))
		require.Contains(t, node.Home.Run(t, "tenant", "bill", "--csv", "-o", "json").Stderr, "cannot be combined")
		for _, wrong := range []string{"", "11/2026", "2026-13", "9999-01", "1969-12"} {
			result := node.Home.Run(t, "tenant", "bill", "--month", wrong)
			require.Equal(t, usage, result.Code)
			require.Contains(t, result.Stderr, "expected the current month or an earlier one")
		}
	})
}
