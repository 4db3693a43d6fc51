package config_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/config"
)

type settings struct {
	flags *pflag.FlagSet
	api   string
	count int
}

func newSettings(t *testing.T, args ...string) *settings {
	t.Helper()
	s := &settings{flags: pflag.NewFlagSet("test", pflag.ContinueOnError)}
	s.flags.StringVar(&s.api, "listen-api", "default", "")
	s.flags.IntVar(&s.count, "data-shards", 4, "")
	s.flags.String(config.FileFlag, "", "")
	require.NoError(t, s.flags.Parse(args))
	return s
}

func env(vars map[string]string) func(string) (string, bool) {
	return func(name string) (string, bool) {
		value, ok := vars[name]
		return value, ok
	}
}

func yamlFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "flotilla.yaml")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func TestFlagWinsOverEnvironmentOverFileOverDefault(t *testing.T) {
	t.Parallel()
	path := yamlFile(t, "listen_api: file\ndata_shards: 7\n")
	vars := map[string]string{"FLOTILLA_CONFIG": path}

	s := newSettings(t)
	require.NoError(t, config.Fill(s.flags, env(nil)))
	require.Equal(t, "default", s.api)

	s = newSettings(t)
	require.NoError(t, config.Fill(s.flags, env(vars)))
	require.Equal(t, "file", s.api)
	require.Equal(t, 7, s.count)

	vars["FLOTILLA_LISTEN_API"] = "env"
	s = newSettings(t)
	require.NoError(t, config.Fill(s.flags, env(vars)))
	require.Equal(t, "env", s.api)

	s = newSettings(t, "--listen-api=flag")
	require.NoError(t, config.Fill(s.flags, env(vars)))
	require.Equal(t, "flag", s.api)
}

func TestEveryInvalidSettingIsNamedInTheError(t *testing.T) {
	t.Parallel()
	path := yamlFile(t, "data_shard: 7\nlisten_apis: x\n")
	s := newSettings(t, "--config", path)
	err := config.Fill(s.flags, env(map[string]string{"FLOTILLA_DATA_SHARDS": "many"}))
	require.ErrorContains(t, err, "FLOTILLA_DATA_SHARDS")
	require.ErrorContains(t, err, "data_shard is not a setting")
	require.ErrorContains(t, err, "listen_apis is not a setting")
}

func TestFileThatIsMissingOrNotYAMLIsRejected(t *testing.T) {
	t.Parallel()
	s := newSettings(t, "--config", filepath.Join(t.TempDir(), "none.yaml"))
	require.ErrorIs(t, config.Fill(s.flags, env(nil)), os.ErrNotExist)
	s = newSettings(t, "--config", yamlFile(t, "a: {b: 1}\n"))
	require.ErrorContains(t, config.Fill(s.flags, env(nil)), "name: value")
}

// A setting that is meant for a single start of the node must not be stored where it would apply to every later start.
func TestOneTimeSettingsRequireTheCommandLine(t *testing.T) {
	t.Parallel()
	s := newSettings(t, "--data-shards", "7")
	config.ForOneStart(s.flags, "data-shards")
	require.NoError(t, config.Fill(s.flags, env(nil)))
	require.Equal(t, 7, s.count)

	for name, vars := range map[string]map[string]string{
		"FLOTILLA_DATA_SHARDS": {"FLOTILLA_DATA_SHARDS": "7"},
		"data_shards":          {"FLOTILLA_CONFIG": yamlFile(t, "data_shards: 7\n")},
	} {
		s := newSettings(t)
		config.ForOneStart(s.flags, "data-shards")
		err := config.Fill(s.flags, env(vars))
		require.ErrorContains(t, err, name)
		require.ErrorContains(t, err, "--data-shards")
		require.Equal(t, 4, s.count)
	}
}

// Each formatting variant of the configuration file must yield the same settings.
func TestFileFormatVariants(t *testing.T) {
	t.Parallel()
	home, err := os.UserHomeDir()
	require.NoError(t, err)
	utf16 := "\xff\xfe"
	for _, c := range "listen_api: here\nurls: [a, b]\nopen: yes\n" {
		utf16 += string([]byte{byte(c), 0})
	}
	for name, text := range map[string]string{
		"plain": "listen_api: here\nurls: a,b\nopen: true\n", "a list": "listen_api: here\nurls:\n- a\n- b\nopen: on\n",
		"as flags": "listen-api: here\nURLs: ['a', \"b\"]\nOpen: Yes\n", "with a mark": "\ufefflisten_api: here\r\nurls: a,b\r\nopen: TRUE\r\n",
		"aliases": "listen_api: &a here\nurls: [&b a, b]\nopen: yes\n", "UTF-16": utf16, "without values": "listen_api: here\nurls: [a, b]\nopen: yes\ndata_shards:\ndata_dir: ~\n",
	} {
		s := newSettings(t, "--config", yamlFile(t, text))
		urls := s.flags.StringSlice("urls", nil, "")
		open := s.flags.Bool("open", false, "")
		dir := s.flags.String("data-dir", "default", "")
		require.NoError(t, config.Fill(s.flags, env(nil)), name)
		require.Equal(t, "here", s.api, name)
		require.Equal(t, []string{"a", "b"}, *urls, name)
		require.True(t, *open, name)
		require.Equal(t, "default", *dir, name)
		require.Equal(t, 4, s.count, name)
	}
	for _, args := range [][]string{{"--config", yamlFile(t, "data-dir: ~/x\n")}, {"--data-dir=~/x"}} {
		s := &settings{flags: pflag.NewFlagSet("test", pflag.ContinueOnError)}
		dir, key := s.flags.String("data-dir", "", ""), s.flags.String("prefix", "~/x", "")
		s.flags.String(config.FileFlag, "", "")
		require.NoError(t, s.flags.Parse(args))
		require.NoError(t, config.Fill(s.flags, env(map[string]string{"FLOTILLA_PREFIX": "~/x"})))
		require.Equal(t, filepath.Join(home, "x"), *dir)
		require.Equal(t, "~/x", *key, "~ is expanded only in paths")
	}
	for text, want := range map[string]string{"listen_api: a\nlisten-api: b\n": "listen_api is set twice", "listen_api: [[a]]\n": "line 1: listen_api must be a list of plain values"} {
		require.ErrorContains(t, config.Fill(newSettings(t, "--config", yamlFile(t, text)).flags, env(nil)), want)
	}
}

// An ambiguous file is rejected with a suggested fix, because guessing could start a misconfigured node.
func TestAmbiguousFilesAreRejected(t *testing.T) {
	t.Parallel()
	fill := func(text string, vars map[string]string) error {
		return config.Fill(newSettings(t, "--config", yamlFile(t, text)).flags, env(vars))
	}
	for text, want := range map[string]string{
		"listen_api: [a, b]\n":                 "listen_api must be a single value, not a list",
		"listen_api: a\n---\ndata_shards: 7\n": "line 2: found settings after ---",
		"---\n---\nlisten_api: a\n":            "found settings after ---",
		"data_shards: 010\n":                   "data_shards: 010 could be decimal or octal",
		"config: other.yaml\n":                 "config: a settings file cannot include another file",
		"listen_api: z\xfcrich\n":              "save it as UTF-8",
		"- listen_api: a\n":                    "line 1: expected lines of the form name: value",
		"listen_api\n":                         "expected lines of the form name: value",
	} {
		err := fill(text, nil)
		require.ErrorContains(t, err, want, text)
		require.NotContains(t, err.Error(), "unmarshal", "the YAML library's error must not be shown: %s", text)
	}
	err := fill("", map[string]string{"FLOTILLA_DATA_SHARDS": "010"})
	require.ErrorContains(t, err, "FLOTILLA_DATA_SHARDS: 010 could be decimal or octal")
	for _, text := range []string{"", "# nothing\n", "---\n", "---\ndata_shards: 0\n...\n", "data_shards: 0\n---\n"} {
		require.NoError(t, fill(text, nil), "%q", text)
	}
}

// A shell keeps the byte order mark when it reads a file into a variable.
func TestByteOrderMarkIsStrippedFromVariables(t *testing.T) {
	t.Parallel()
	s := newSettings(t)
	require.NoError(t, config.Fill(s.flags, env(map[string]string{"FLOTILLA_LISTEN_API": "\ufeffhere"})))
	require.Equal(t, "here", s.api)
}

func TestEmptyYAMLListItemsAreIgnored(t *testing.T) {
	t.Parallel()
	for text, want := range map[string][]string{
		"join:\n- a:1\n-\n- ~\n- b:2\n": {"a:1", "b:2"}, "join: [~]\n": {"default"}, "join:\n-\n": {"default"}, "join: []\n": {},
	} {
		s := newSettings(t, "--config", yamlFile(t, text))
		join := s.flags.StringSlice("join", []string{"default"}, "")
		require.NoError(t, config.Fill(s.flags, env(nil)), text)
		require.Equal(t, want, *join, text)
	}
}
