package e2e

import (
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

// TestGuessedCommandsWorkOrGiveAHint tries commands that newcomers or users of other tools would guess. Each works or suggests the right command.
func TestGuessedCommandsWorkOrGiveAHint(t *testing.T) {
	t.Parallel()
	home := process.NewHome(t)
	node := home.Dev(t, filepath.Join(home.Dir, "flotilla-data"))
	for line, want := range map[string]string{
		"get k": "did you mean 'flotilla kv get'", "put k v": "did you mean 'flotilla kv put'", "kv ragne": "did you mean 'flotilla kv range'",
		"nonsense": "run 'flotilla --help' for a list of commands", "kv range g": "flotilla kv range --prefix g\n", "kv put k -5": "'flotilla kv put -- KEY [VALUE]'",
		"kv get k --api-url " + strings.Replace(node.Info.APIURL, "http:", "https:", 1) + " --api-key " + node.Info.APIKey: "use http:// in the URL",
		"lease grant 5x": `invalid duration "5x": expected a value such as 30s`, "dev --log-level loud": "expected debug, info, warn or error",
	} {
		got := home.Run(t, strings.Fields(line)...)
		require.NotZero(t, got.Code, line)
		require.Contains(t, got.Stderr, want, line)
	}
	for _, line := range []string{
		"kv put -- k -5", "kv ls --prefix k", "kv del k", "namespace ls", "lease grant 60", "lease grant 1d", "key create --expires 30d", "kv put s v --ttl 3600", "kv put s v --ttl 1d", "kv range --start a --after b", "--version",
	} {
		got := home.Run(t, strings.Fields(line)...)
		require.Zero(t, got.Code, "%s: %s", line, got.Stderr)
	}
	require.Equal(t, home.Run(t, "version").Stdout, home.Run(t, "--version").Stdout)
	require.Contains(t, home.Run(t, "kv", "get", "s", "-o", "json").Stdout, `"lease":`)
	for _, verb := range []string{"create", "token"} {
		require.Contains(t, home.Run(t, "key", verb, "--allow", "read:defalt:cfg/").Stderr, `namespace "defalt" does not exist`, verb)
	}
	require.Zero(t, home.With("FLOTILLA_TTL=1h").Run(t, "kv", "put", "stays", "v").Code)
	require.NotContains(t, home.Run(t, "kv", "get", "stays", "-o", "json").Stdout, `"lease"`, "FLOTILLA_TTL does not apply to kv put")
	require.Zero(t, home.Run(t, "kv", "put", "wild\x1b[31m", "v").Code)
	wild := home.Run(t, "kv", "range", "--prefix", "wild", "--limit", "1")
	require.Contains(t, wild.Stderr, `continue with --after $'wild\x1b[31m'`)
	require.Contains(t, home.Run(t, "tenant", "create", "flotilla-shop").Stderr, `names that begin with "flotilla-" are reserved`)

	misspelt := home.With("FLOTILLA_API_ULR=x", "FLOTILLA_SERVICE_HOST=10.0.0.1", "FLOTILLA_PORT_7700_TCP=x", "FLOTILLA_NAMESPACE=default")
	require.Equal(t, "flotilla: ignoring unknown setting FLOTILLA_API_ULR\n", misspelt.Run(t, "kv", "ls").Stderr)
	broken := home.With("FLOTILLA_API_URL="+node.Info.APIURL, "FLOTILLA_API_KEY="+node.Info.APIKey+"\r\n")
	require.Zero(t, broken.Run(t, "kv", "get", "s").Code, "a line break after the API key is ignored")
	marked := home.With("FLOTILLA_API_URL="+node.Info.APIURL, "FLOTILLA_API_KEY=\ufeff"+node.Info.APIKey)
	require.Zero(t, marked.Run(t, "kv", "get", "s").Code, "a byte order mark before the API key is ignored")
	curlOf(node).put(t, "/v1/kv/day?ttl=1d", "v").ok(t)
}

func TestExportAndImport(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		home := process.NewHome(t)
		client := home.Dev(t, filepath.Join(home.Dir, "flotilla-data")).Client(t)
		require.NoError(t, client.CreateNamespaces(t.Context(), "copy"))
		kv, other := client.Namespace("default").KV, client.Namespace("copy").KV
		want := map[string]string{"text": "zwölf\n", "bytes\xff": "\x00\xff", "empty": "", "a/1": "1"}
		for key, value := range want {
			_, err := kv.Put(t.Context(), key, []byte(value), nil)
			require.NoError(t, err)
		}
		exported := home.Run(t, "kv", "export").Stdout
		require.Equal(t, 4, strings.Count(exported, "\n"))
		file := filepath.Join(home.Dir, "keys.jsonl")
		utf16 := []byte("\xff\xfe")
		for _, c := range `{"key": "k", "value": "utf16"}` {
			utf16 = append(utf16, byte(c), 0)
		}
		for text, last := range map[string]string{
			exported: "", "\ufeff" + strings.ReplaceAll(exported, "\n", "\r\n") + "\r\n": "", string(utf16): "utf16",
			`{"key": "k", "value": "1"}` + "\n" + `{"key": "k", "value": "2"}`: "2",
		} {
			require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
			got := home.Run(t, "kv", "import", file, "--namespace", "copy")
			require.Zero(t, got.Code, got.Stderr)
			if last != "" {
				found, err := other.Get(t.Context(), "k", nil)
				require.NoError(t, err)
				require.Equal(t, last, string(found.Value))
			}
		}
		for key, value := range want {
			found, err := other.Get(t.Context(), key, nil)
			require.NoError(t, err)
			require.Equal(t, value, string(found.Value))
		}
		for text, want := range map[string]string{
			"key,value\na,1": "line 1: invalid JSON", "{\"key\": \"a\", \"value\": \"\"}\n{\"name\": \"b\"}": `line 2: has no "key" (1 keys were written)`, `{"key": "a", "value": 5}`: "line 1", `{"key": "a"}`: `line 1: has no "value"`,
			"{\"key\": \"g\", \"value\": \"Gr\xfc\xdfe\"}":       "line 1: invalid UTF-8: save the file as UTF-8",
			`{"key": "a", "value": "1", "value_base64": "Mg=="}`: `line 1: has both "value" and "value_base64"`,
			`{"key": "a", "key_base64": "YQ==", "value": "1"}`:   `line 1: has both "key" and "key_base64"`,
		} {
			got := home.RunWithInput(t, text, "kv", "import", "-")
			require.Equal(t, usage, got.Code)
			require.Contains(t, got.Stderr, want)
		}
	})
}

// One invalid line rejects the whole file.
func TestImportRejectsAFileWithAnInvalidLine(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		home := process.NewHome(t)
		kv := home.Dev(t, filepath.Join(home.Dir, "flotilla-data")).Client(t).Namespace("default").KV
		file := filepath.Join(home.Dir, "keys.jsonl")
		good := `{"key": "a", "value": "1", "mod_revision": 5}` + "\n"
		require.NoError(t, os.WriteFile(file, []byte(good+"{\"key\": \"g\", \"value\": \"Gr\xfc\xdfe\"}\n"), 0o600))
		got := home.Run(t, "kv", "import", file)
		require.Equal(t, usage, got.Code)
		require.Contains(t, got.Stderr, "line 2: invalid UTF-8: save the file as UTF-8")
		count, err := kv.Count(t.Context(), flotilla.Prefix(""), nil)
		require.NoError(t, err)
		require.Zero(t, count)

		require.NoError(t, os.WriteFile(file, []byte(good), 0o600))
		got = home.Run(t, "kv", "import", file)
		require.Zero(t, got.Code, got.Stderr)
		require.Empty(t, got.Stderr)
	})
}

func TestImportedKeysKeepTheirExpiryTime(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		home := process.NewHome(t)
		client := home.Dev(t, filepath.Join(home.Dir, "flotilla-data")).Client(t)
		require.NoError(t, client.CreateNamespaces(t.Context(), "copy"))
		source, copied := client.Namespace("default"), client.Namespace("copy").KV
		lease, err := source.Leases.Grant(t.Context(), 2*time.Hour, nil)
		require.NoError(t, err)
		for key, opts := range map[string]*flotilla.PutOptions{"session": {TTL: time.Hour}, "worker": {Lease: lease.ID}, "stays": nil} {
			_, err := source.KV.Put(t.Context(), key, []byte("1"), opts)
			require.NoError(t, err)
		}
		const ended = `{"key": "ended", "value": "1", "expires_at": "1999-01-01T00:00:00Z"}`
		got := home.RunWithInput(t, home.Run(t, "kv", "export").Stdout+ended, "kv", "import", "-", "--namespace", "copy")
		require.Zero(t, got.Code, got.Stderr)
		for key, want := range map[string]time.Duration{"session": time.Hour, "worker": 2 * time.Hour, "stays": 0} {
			read, err := copied.GetWithTTL(t.Context(), key)
			require.NoError(t, err)
			require.Equal(t, want, read.RemainingTTL.Round(time.Hour), key)
		}
		require.Contains(t, got.Stderr, "skipped 1 keys")
		_, err = copied.Get(t.Context(), "ended", nil)
		require.ErrorIs(t, err, flotilla.ErrKeyNotFound)

		const olderExport = `{"key": "old", "value": "1", "lease": "7"}`
		got = home.RunWithInput(t, olderExport, "kv", "import", "-")
		require.Equal(t, usage, got.Code)
		require.Contains(t, got.Stderr, "--permanent")
		require.Contains(t, home.RunWithInput(t, olderExport+"\n"+ended, "kv", "import", "-", "--permanent").Stdout, "2 keys")
	})
}
