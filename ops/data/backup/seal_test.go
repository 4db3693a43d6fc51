package backup_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"github.com/flotillakv/flotilla/ops/data/backup"
)

func newKey(tb testing.TB) *age.X25519Identity {
	tb.Helper()
	key, err := age.GenerateX25519Identity()
	require.NoError(tb, err)
	return key
}

// Listing and verifying work without a key, but reading requires one.
func TestEncryptedBackup(t *testing.T) {
	t.Parallel()
	dir, key := t.TempDir(), newKey(t)
	folder, want := write(t, dir, backup.Keys{To: []age.Recipient{key.Recipient()}})
	list, err := backup.List(t.Context(), backup.Dir(dir))
	require.NoError(t, err)
	require.EqualValues(t, 35, list[0].Keys)
	require.Equal(t, []string{key.Recipient().String()}, list[0].EncryptedTo)

	rows, err := read(t, dir, backup.Keys{With: []age.Identity{newKey(t), key}}, folder)
	require.NoError(t, err)
	require.True(t, bytes.Equal(want, rows))
	for name, keys := range map[string]backup.Keys{"no key": {}, "another key": {With: []age.Identity{newKey(t)}}} {
		_, err := read(t, dir, keys, folder)
		require.ErrorIs(t, err, backup.ErrNoKey, name)
		require.ErrorContains(t, err, key.Recipient().String(), name)
	}

	anybody := &backup.Copier{Place: backup.Dir(dir)}
	require.NoError(t, anybody.Verify(t.Context(), &list[0]))
	stranger := &backup.Copier{Place: backup.Dir(dir), Keys: backup.Keys{With: []age.Identity{newKey(t)}}}
	require.ErrorIs(t, stranger.Verify(t.Context(), &list[0]), backup.ErrNoKey)
	part := filepath.Join(dir, folder, "part-000002.zst")
	data, err := os.ReadFile(part)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(part, append(data[:len(data)-1], data[len(data)-1]^1), 0o600))
	require.ErrorContains(t, anybody.Verify(t.Context(), &list[0]), "part-000002.zst is damaged")
}

// Key files are accepted in common text encodings, and the errors for invalid keys suggest a fix.
func TestKeyFiles(t *testing.T) {
	t.Parallel()
	key := newKey(t)
	public, private := key.Recipient().String(), key.String()
	file := func(text string) string {
		path := filepath.Join(t.TempDir(), "key.txt")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String("# created\r\n" + private + "\r\n")
	require.NoError(t, err)
	for name, text := range map[string]string{
		"age-keygen":       "# created: 2026-12-20\n# public key: " + public + "\n" + private + "\n",
		"Windows":          "\ufeff# created\r\n\r\n" + private + "  \r\n",
		"PowerShell":       utf16,
		"no last new line": "\t" + private,
	} {
		keys, err := backup.ReadIdentities([]string{file(text)})
		require.NoError(t, err, name)
		require.Len(t, keys, 1, name)
	}
	hybrid, err := age.GenerateHybridIdentity()
	require.NoError(t, err)
	for name, texts := range map[string][]string{
		"a key":              {" " + public + "\n"},
		"a file":             {file("\ufeff# the operators\r\n" + public + " \r\n\r\n")},
		"both":               {public, file(newKey(t).Recipient().String())},
		"a post-quantum key": {hybrid.Recipient().String()},
	} {
		keys, err := backup.ReadRecipients(texts)
		require.NoError(t, err, name)
		require.Len(t, keys, len(texts), name)
	}

	for name, tt := range map[string]struct {
		public  bool
		text    string
		want    string
		literal bool
	}{
		"the private key for backups":   {public: true, text: private, want: "use its public key, " + public},
		"the private key as a word":     {public: true, literal: true, text: private, want: "use its public key, " + public},
		"half a public key":             {public: true, literal: true, text: public[:20], want: "the public key: "},
		"no file":                       {public: true, literal: true, text: "nowhere", want: "no such file"},
		"an empty file":                 {public: true, text: "", want: "create one with age-keygen"},
		"the public key for restores":   {text: public, want: "a private key starts with AGE-SECRET-KEY-"},
		"no file to restore":            {literal: true, text: "nowhere", want: "no such file"},
		"the private key in the open":   {literal: true, text: private, want: "save it to a file"},
		"a private key that is sealed":  {text: "age-encryption.org/v1\n-> scrypt", want: "decrypt it first"},
		"a private key with a password": {text: "-----BEGIN AGE ENCRYPTED FILE-----\n", want: "decrypt it first"},
		"an SSH key":                    {text: "-----BEGIN OPENSSH PRIVATE KEY-----\n", want: "a private key starts with AGE-SECRET-KEY-"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			text := tt.text
			if !tt.literal {
				text = file(text)
			}
			var err error
			if tt.public {
				_, err = backup.ReadRecipients([]string{text})
			} else {
				_, err = backup.ReadIdentities([]string{text})
			}
			require.ErrorContains(t, err, tt.want)
			require.NotContains(t, err.Error(), private)
		})
	}
}

// Only valid keys are accepted, and errors never contain a private key.
func FuzzKeyFiles(f *testing.F) {
	key := newKey(f)
	f.Add([]byte("# comment\r\n" + key.String() + " \r\n"))
	f.Add([]byte("\ufeff" + key.Recipient().String()))
	f.Add([]byte("\xff\xfea\x00g\x00e\x001\x00"))
	f.Fuzz(func(t *testing.T, text []byte) {
		path := filepath.Join(t.TempDir(), "key")
		require.NoError(t, os.WriteFile(path, text, 0o600))
		_, public := backup.ReadRecipients([]string{path})
		_, private := backup.ReadIdentities([]string{path})
		require.False(t, public == nil && private == nil, "a file cannot be both a public and a private key")
		for _, err := range []error{public, private} {
			require.False(t, err != nil && strings.Contains(err.Error(), key.String()))
		}
	})
}
