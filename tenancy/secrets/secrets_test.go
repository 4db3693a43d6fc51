package secrets_test

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy/secrets"
)

func TestDecryptionRequiresTheSameKeyAndScope(t *testing.T) {
	t.Parallel()
	key, err := secrets.NewKey(make([]byte, secrets.KeyBytes))
	require.NoError(t, err)
	other, err := secrets.NewKey(bytes.Repeat([]byte{1}, secrets.KeyBytes))
	require.NoError(t, err)
	encrypted := key.Encrypt("acme", []byte("secret"))
	require.NotEqual(t, encrypted, key.Encrypt("acme", []byte("secret")))
	plain, err := key.Decrypt("acme", encrypted)
	require.NoError(t, err)
	require.Equal(t, "secret", string(plain))

	_, err = key.Decrypt("other", encrypted)
	require.Error(t, err)
	_, err = other.Decrypt("acme", encrypted)
	require.Error(t, err)
	for size := range encrypted {
		_, err = key.Decrypt("acme", encrypted[:size])
		require.Error(t, err)
	}
	require.NotEqual(t, key.Digest(plain), other.Digest(plain))
}
