package tenancy_test

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/tenancy"
)

func TestPrefixesOfPermissions(t *testing.T) {
	t.Parallel()
	const read, write = tenancy.ActionRead, tenancy.ActionWrite
	permissions := tenancy.Permissions{
		{Actions: write, Namespace: "app", Prefix: []byte("b/")},
		{Actions: read | write, Prefix: []byte("a/x")},
		{Actions: write, Namespace: "app", Prefix: []byte("a/")},
		{Actions: write, Namespace: "other", Prefix: []byte("c/")},
		{Actions: read, Namespace: "app"},
	}
	require.Equal(t, tenancy.Prefixes{[]byte("a/"), []byte("b/")}, permissions.Prefixes(write, "app"))
	require.Equal(t, tenancy.Prefixes{[]byte("a/x")}, permissions.Prefixes(write, "web"))
	require.True(t, permissions.Prefixes(read, "app").All())
	require.True(t, tenancy.FullAccess().Prefixes(write, "app").All())
	require.Empty(t, permissions.Prefixes(tenancy.ActionWatch, "app"))
	require.False(t, tenancy.Prefixes(nil).All())
}

// Prefixes.Has agrees with Permissions.Allow for every key.
func TestPrefixesAgreeWithPermissions(t *testing.T) {
	t.Parallel()
	letters := rapid.SliceOfN(rapid.SampledFrom([]byte{0, 'a', 'b', 0xfe, 0xff}), 0, 4)
	rapid.Check(t, func(t *rapid.T) {
		var permissions tenancy.Permissions
		for _, prefix := range rapid.SliceOfN(letters, 0, 5).Draw(t, "prefixes") {
			permissions = append(permissions, tenancy.Permission{
				Actions: rapid.SampledFrom([]tenancy.Action{tenancy.ActionRead, tenancy.ActionWrite, tenancy.AllActions}).Draw(t, "actions"),
				Prefix:  prefix, Namespace: rapid.SampledFrom([]string{"", "app", "web"}).Draw(t, "namespace"),
			})
		}
		key := letters.Draw(t, "key")
		next, ok := permissions.Prefixes(tenancy.ActionWrite, "app").Has(key)
		require.Equal(t, permissions.Allow(tenancy.ActionWrite, "app", tenancy.OneKey(key)), ok)
		if ok && next != nil {
			require.Positive(t, bytes.Compare(next, key))
			require.True(t, permissions.Allow(tenancy.ActionWrite, "app", tenancy.Span{Start: key, End: next}), "all keys up to next are allowed")
		}
	})
}

func TestBothChecksForAccessToAllKeysAgree(t *testing.T) {
	t.Parallel()
	actions := rapid.SampledFrom([]tenancy.Action{tenancy.ActionRead, tenancy.ActionWrite, tenancy.ActionRead | tenancy.ActionWrite})
	names := rapid.SampledFrom([]string{"", "a", "b"})
	permission := rapid.Custom(func(t *rapid.T) tenancy.Permission {
		return tenancy.Permission{Actions: actions.Draw(t, "actions"), Namespace: names.Draw(t, "namespace"), Prefix: []byte(names.Draw(t, "prefix"))}
	})
	rapid.Check(t, func(t *rapid.T) {
		permissions, asked := tenancy.Permissions(rapid.SliceOfN(permission, 0, 3).Draw(t, "permissions")), actions.Draw(t, "asked")
		require.Equal(t, permissions.Prefixes(asked, "a").All(), permissions.Everywhere(asked, "a"))
	})
}
