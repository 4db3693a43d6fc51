package backup_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/backup"
)

// damages lists ways to damage a file.
func damages() map[string]func(path string, data []byte) error {
	return map[string]func(string, []byte) error{
		"removed":      func(path string, _ []byte) error { return os.Remove(path) },
		"cut off":      func(path string, data []byte) error { return os.WriteFile(path, data[:len(data)/2], 0o600) },
		"another byte": func(path string, data []byte) error { data[len(data)/2] ^= 1; return os.WriteFile(path, data, 0o600) },
	}
}

// damage applies the given function to the first history file of a backup.
func damage(t *testing.T, dir backup.Dir, folder string, do func(string, []byte) error) {
	t.Helper()
	path := filepath.Join(string(dir), folder, "history-000001.zst")
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, do(path, data))
}

// If the base of an incremental backup is damaged, a full backup is taken instead, with a warning. This applies to namespace,
// tenant and cluster backups.
func TestDamagedBackupIsNotUsedAsABase(t *testing.T) {
	t.Parallel()
	for name, do := range damages() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, dir := t.Context(), backup.Dir(t.TempDir())
			f := &fakeCluster{tenants: map[string][]string{"acme": {"live"}}, large: "acme/live"}
			var told error
			c := &backup.Copier{Cluster: f, Place: dir, Trouble: func(err error) { told = err }}
			save := func() *backup.Found {
				list, err := backup.List(ctx, dir)
				require.NoError(t, err)
				made, err := c.Save(ctx, "acme", "live", backup.Latest(ctx, dir, list, "acme", "live"))
				require.NoError(t, err)
				return made
			}
			of := func(set *backup.Found, err error) *backup.Found {
				require.NoError(t, err)
				made, err := backup.Within(ctx, dir, set, "acme", "live")
				require.NoError(t, err)
				return made
			}
			for _, next := range []func() *backup.Found{
				save,
				func() *backup.Found { return of(c.SaveTenant(ctx, "acme", true)) },
				func() *backup.Found { set, _, err := c.SaveCluster(ctx, true); return of(set, err) },
			} {
				told = nil
				first := save()
				for first.Base != "" {
					base, err := backup.Open(ctx, dir, first.Base)
					require.NoError(t, err)
					first = &backup.Found{Folder: first.Base, Manifest: base}
				}
				second := next()
				require.NotEmpty(t, second.Base)
				require.NoError(t, told)
				damage(t, dir, first.Folder, do)
				third := next()
				require.Empty(t, third.Base)
				require.NoError(t, c.Verify(ctx, third))
				require.ErrorContains(t, told, "taking a full backup of acme/live, because the last backup cannot be restored: "+first.Folder+"/history-000001.zst")
			}
		})
	}
}

// If the backup of a namespace fails during a backup of many namespaces (a backup set), the set can refer to an earlier backup of that
// namespace. It must not do so if the earlier backup is damaged.
func TestBackupSetsDoNotReuseDamagedBackups(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := backup.Dir(t.TempDir())
		f := &fakeCluster{tenants: map[string][]string{"acme": {"live", "test"}}, large: "acme/live", refuses: make(map[string][]error)}
		c := &backup.Copier{Cluster: f, Place: dir}
		set, err := c.SaveTenant(t.Context(), "acme", true)
		require.NoError(t, err)
		live, err := backup.Within(t.Context(), dir, set, "acme", "live")
		require.NoError(t, err)
		f.refuses["acme/live"] = []error{connect.NewError(connect.CodeInternal, errors.New("it cannot be read"))}
		set, err = c.SaveTenant(t.Context(), "acme", true)
		require.NoError(t, err)
		require.Equal(t, []string{"acme.live", "acme.test"}, membersOf(set))
		damage(t, dir, live.Folder, damages()["removed"])
		set, err = c.SaveTenant(t.Context(), "acme", true)
		require.NoError(t, err)
		require.Equal(t, []string{"acme.test"}, membersOf(set))
		require.Equal(t, []string{"acme/live"}, set.Missing)
	})
}
