package secrets_test

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy/secrets"
)

func TestRootKeyFiles(t *testing.T) {
	first, second := bytes.Repeat([]byte{0xfb}, secrets.KeyBytes), bytes.Repeat([]byte{2}, secrets.KeyBytes)
	a, b := base64.StdEncoding.EncodeToString(first), hex.EncodeToString(second)
	for _, text := range []string{
		a + "\n" + b,
		"\ufeff# new\r\n  " + a + " \t\r\n\r\n\ufeff" + b + " # old\r\n",
		base64.RawURLEncoding.EncodeToString(first) + "\r" + b + "\r" + a,
	} {
		keys, err := secrets.ParseRootKeys(text)
		require.NoError(t, err)
		require.Equal(t, []string{secrets.ID(first), secrets.ID(second)}, keys.IDs())
	}
	for text, want := range map[string]string{
		"": "no key", "# " + a: "no key", a + a: "line 1", a + "\r\n" + a[:40]: "line 2", b[:32]: "line 1", string(first): "line 1", `"` + a + `"`: "line 1",
	} {
		_, err := secrets.ParseRootKeys(text)
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), a[:8])
	}
}

func TestUnwrappingAKeyRequiresTheSameRootKeyAndPurpose(t *testing.T) {
	keys, err := secrets.ParseRootKeys(hex.EncodeToString(make([]byte, secrets.KeyBytes)))
	require.NoError(t, err)
	master := bytes.Repeat([]byte{1}, secrets.KeyBytes)
	wrapped, err := keys.Wrap(keys.IDs()[0], "a", master)
	require.NoError(t, err)
	unwrapped, err := keys.Unwrap("a", wrapped)
	require.NoError(t, err)
	require.Equal(t, master, unwrapped)
	_, err = keys.Unwrap("b", wrapped)
	require.Error(t, err)
	_, err = (*secrets.RootKeys)(nil).Unwrap("a", wrapped)
	require.ErrorAs(t, err, new(*secrets.MissingRootKeyError))
}
