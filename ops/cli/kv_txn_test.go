package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func TestTxnOperationsAreParsed(t *testing.T) {
	t.Parallel()
	put := func(key, value string) flotilla.Op { return flotilla.OpPut(key, []byte(value), nil) }
	for text, want := range map[string]flotilla.Op{
		// An unquoted value extends to the end of the argument.
		`put a 1`:                      put("a", "1"),
		` put  a  two words  `:         put("a", " two words"),
		`put a it's so`:                put("a", "it's so"),
		`put don't {"x": "y z"}`:       put("don't", `{"x": "y z"}`),
		`put a \"`:                     put("a", `\"`),
		`get a`:                        flotilla.OpGet("a"),
		`range`:                        flotilla.OpRange(flotilla.Prefix(""), nil),
		`put "my key" "x y"`:           put("my key", "x y"),
		`put 'my key' x y`:             put("my key", "x y"),
		`put "a \"b\" \\ \n" ' "c" \'`: put(`a "b" \ \n`, ` "c" \`),
		`put a '"json"'`:               put("a", `"json"`),
		`put a ""`:                     put("a", ""),
		`delete "my key"`:              flotilla.OpDelete("my key", nil),
		`range "my "`:                  flotilla.OpRange(flotilla.Prefix("my "), nil),
	} {
		requireTxn(t, flotilla.Txn{Then: []flotilla.Op{want}}, "--then", text)
	}
	for _, text := range []string{
		`put "my key`, `put "my"key 1`, `put a "x" y`, `put a "x`, `get "a" b`, `get ""`, `put "a"`, `get 'a`, `delete a b`,
	} {
		code, _, stderr := run(t, "kv", "txn", "--then", text, "--api-url", serveAnswers(t, ""), "--api-key", "k")
		require.Equal(t, exit.BadUsage, code, text)
		require.Contains(t, stderr, "operation ", text)
	}
}

func TestTxnConditionsAreParsed(t *testing.T) {
	t.Parallel()
	value := func(key, value string) flotilla.Condition {
		return flotilla.IfValue(key, flotilla.Equal, []byte(value))
	}
	for text, want := range map[string]flotilla.Condition{
		`value(a) = 1`:            value("a", "1"),
		`value(my key)=two words`: value("my key", "two words"),
		`value("a)b") = " x "`:    value("a)b", " x "),
		`value(a) = it's`:         value("a", "it's"),
		`value(a "b") = {"x": 1}`: value(`a "b"`, `{"x": 1}`),
		`exists('a b')`:           flotilla.IfExists("a b"),
		`mod("a b") < 7`:          flotilla.IfModRevision("a b", flotilla.Less, 7),
		`number(a) > -7`:          flotilla.IfNumber("a", flotilla.Greater, -7),
		`ratelimit(a) --rate 5`:   flotilla.IfRateLimit("a", flotilla.RateLimit{Rate: 5}, 1),
	} {
		requireTxn(t, flotilla.Txn{If: []flotilla.Condition{want}, Then: []flotilla.Op{flotilla.OpGet("a")}}, "--if", text, "--then", "get a")
	}
	for _, text := range []string{`value("a) = 1`, `value("a"b) = 1`, `value(a) = "x" y`, `value(a) = "x`, `exists("a"`, `number(a) = x`, `ratelimit(a)`, `ratelimit(a) --rate 1 2`} {
		code, _, stderr := run(t, "kv", "txn", "--if", text)
		require.Equal(t, exit.BadUsage, code, text)
		require.Contains(t, stderr, "--if ", text)
	}
}

// requireTxn checks that `kv txn` with the given flags sends the same request as the SDK does for the given transaction.
func requireTxn(t *testing.T, want flotilla.Txn, flags ...string) {
	t.Helper()
	requests := make(chan *flotillav1.TxnRequest, 2)
	_, handler := flotillav1connect.NewKVServiceHandler(keysOf{choose: func(op *flotillav1.Operation) answers {
		op.GetTxn().RequestId = ""
		requests <- op.GetTxn()
		return nil
	}})
	url := serveFake(t, handler)
	client, err := flotilla.New(flotilla.Config{URL: url, APIKey: "k"})
	require.NoError(t, err)
	defer client.Close()
	_, err = client.Namespace("default").KV.Txn(t.Context(), want)
	require.NoError(t, err)
	code, _, stderr := run(t, append([]string{"kv", "txn", "--api-url", url, "--api-key", "k"}, flags...)...)
	require.Zero(t, code, stderr)
	fromSDK, fromCLI := <-requests, <-requests
	require.True(t, proto.Equal(fromSDK, fromCLI), "%q: want %v, got %v", flags, fromSDK, fromCLI)
}
