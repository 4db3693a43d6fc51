package cli

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// run runs a command line without a node, and returns its exit code.
func run(t *testing.T, line ...string) (code int, out, errOut string) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	env := &Env{In: strings.NewReader(""), Out: &stdout, Err: &stderr, LookupEnv: func(string) (string, bool) { return "", false }}
	code = Main(context.Background(), env, line)
	return code, stdout.String(), stderr.String()
}

func TestTablesShowTimesInUTC(t *testing.T) {
	t.Parallel()
	require.Equal(t, "-", output.Timestamp(nil))
	require.Equal(t, "2027-01-15T08:00:00Z", output.Timestamp(timestamppb.New(time.Unix(1_800_000_000, 5).Local())))
}

func TestUsageErrorsExplainWhatIsWrong(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		line []string
		says string
	}{
		"no key":             {[]string{"kv", "get"}, "accepts 1 arg"},
		"unknown flag":       {[]string{"kv", "get", "a", "--revisio", "1"}, "unknown flag"},
		"unknown command":    {[]string{"kvs"}, "unknown command"},
		"wrong format":       {[]string{"kv", "get", "a", "-o", "xml"}, "table or json"},
		"two conditions":     {[]string{"kv", "put", "a", "b", "--if-absent", "--if-exists"}, "none of the others can be"},
		"a bad condition":    {[]string{"kv", "txn", "--if", "size(a) = 1"}, "not a field"},
		"no relation":        {[]string{"kv", "txn", "--if", "value(a) 1"}, "no relation"},
		"not a number":       {[]string{"kv", "txn", "--if", "mod(a) = x"}, "not a number"},
		"nothing to run":     {[]string{"kv", "txn", "--if", "exists(a)"}, "--then or --else"},
		"a bad operation":    {[]string{"kv", "txn", "--then", "put a"}, "put KEY VALUE"},
		"not a revision":     {[]string{"kv", "compact", "x"}, "not a revision"},
		"key and prefix":     {[]string{"kv", "delete", "a", "--prefix", "b"}, "either a key or --prefix"},
		"not loopback":       {[]string{"dev", "--data-dir", t.TempDir(), "--listen-api", "0.0.0.0:0"}, "not encrypted"},
		"not an address":     {[]string{"dev", "--data-dir", t.TempDir(), "--listen-ops", "7703"}, "host:port"},
		"too many shards":    {[]string{"dev", "--data-dir", t.TempDir(), "--data-shards", "1000"}, "between 1 and 64"},
		"a setting unknown":  {[]string{"dev", "--config", "no/such.yaml"}, "no such file"},
		"a node but no key":  {[]string{"kv", "get", "a", "--api-url", "http://127.0.0.1:1"}, "FLOTILLA_API_KEY"},
		"a key that ended":   {[]string{"key", "create", "--expires", "-3h"}, "invalid --expires -3h0m0s: expected"},
		"a rotated one":      {[]string{"key", "rotate", "kvu2hbl4ykk5xtsq", "--expires", "-1s"}, "invalid --expires -1s"},
		"a URL of no scheme": {[]string{"kv", "get", "a", "--api-url", "127.0.0.1:1", "--api-key", "k"}, "http://"},
	} {
		code, _, stderr := run(t, c.line...)
		require.NotZero(t, code, name)
		require.Contains(t, stderr, c.says, name)
	}
}

// The variable FLOTILLA_ACCEPT_OLDER_COPY is rejected. The setting is meant for a single start of the node, and an environment variable
// would also apply to every later start.
func TestAcceptOlderCopyFlagHasNoEnvironmentVariable(t *testing.T) {
	t.Parallel()
	var stderr bytes.Buffer
	env := &Env{In: strings.NewReader(""), Out: &stderr, Err: &stderr, LookupEnv: func(name string) (string, bool) {
		return "true", name == "FLOTILLA_ACCEPT_OLDER_COPY"
	}}
	// The invalid address ensures that no node starts.
	require.Equal(t, exit.BadUsage, Main(t.Context(), env, []string{"serve", "--data-dir", t.TempDir(), "--listen-api", "7700"}))
	require.Contains(t, stderr.String(), "FLOTILLA_ACCEPT_OLDER_COPY: this setting applies to a single start")
}

func TestExitCodes(t *testing.T) {
	t.Parallel()
	for code, want := range map[connect.Code]int{
		connect.CodeNotFound: exit.NotFound, connect.CodeUnauthenticated: exit.NotAllowed,
		connect.CodePermissionDenied: exit.NotAllowed, connect.CodeUnavailable: exit.TryAgain,
		connect.CodeResourceExhausted: exit.TryAgain, connect.CodeAborted: exit.Failed,
		connect.CodeInvalidArgument: exit.BadUsage,
	} {
		require.Equal(t, want, exit.Code(&flotilla.Error{Code: code}), code)
	}
	require.Equal(t, exit.OK, exit.Code(nil))
	require.Equal(t, exit.Failed, exit.Code(context.Canceled))
}

func TestKeysThatATerminalCannotShowAreQuoted(t *testing.T) {
	t.Parallel()
	require.Equal(t, "a/b", term.Quote([]byte("a/b")))
	require.Equal(t, `"a\tb"`, term.Quote([]byte("a\tb")))
	require.Equal(t, `"\xff"`, term.Quote([]byte{0xff}))
}

func TestSpacesAroundListFlagItemsAreTrimmed(t *testing.T) {
	t.Parallel()
	flags := pflag.NewFlagSet("test", pflag.ContinueOnError)
	list := flags.StringSlice("list", []string{" default "}, "")
	other := flags.StringArray("then", nil, "")
	require.NoError(t, flags.Parse([]string{"--list", "a, b", "--list", " c ", "--then", " as it is "}))
	require.NoError(t, trimLists(flags))
	require.Equal(t, []string{"a", "b", "c"}, *list)
	require.Equal(t, []string{" as it is "}, *other)
}
