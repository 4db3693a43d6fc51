package cli

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
)

// An older node ignores request fields that it does not know. The CLI must then either filter the results itself or report an error.
func TestFlagsUnknownToAnOlderNodeAreNotSilentlyIgnored(t *testing.T) {
	t.Parallel()
	node := serveAnswers(t, `admin.v1.ListAuditResponse entries { act: "Delete" subject: "hidden" time { seconds: 4000000000 } } entries { act: "Create" subject: "shop" }
admin.v1.CreateAPIKeyResponse api_key { id: "abc" } secret: "hidden"
admin.v1.UpdateAPIKeyResponse api_key { id: "abc" }
admin.v1.CreateNamespacesResponse namespaces { name: "a" }
admin.v1.CreateTenantsResponse results { tenant { name: "a" } secret: "hidden" }`)
	for line, want := range map[string]string{
		"audit list --action create": "shop", "audit list --subject shop": "shop", "audit export --until 2020-01-01": "shop",
		"key create --tenant a --allow-from ::1":              "revoke the key abc",
		"key create --tenant a --limit connections_max=1":     "revoke the key abc",
		"key update abc --tenant a --limit connections_max=1": "does not support limits",
		"namespace create a --tenant a --protect":             "without deletion protection",
		"tenant create a --allow-from ::1":                    "does not support",
	} {
		var printed strings.Builder
		env := &Env{In: strings.NewReader(""), Out: &printed, Err: &printed, LookupEnv: func(name string) (string, bool) {
			return "key", name == api.OperatorTokenVariable
		}}
		code := Main(t.Context(), env, append(strings.Fields(line), "--ops-url", node))
		require.Equal(t, strings.HasPrefix(line, "audit"), code == 0, line)
		require.Contains(t, printed.String(), want, line)
		require.NotContains(t, printed.String(), "hidden", line)
	}
}

func TestCommandReportsThatAnOlderNodeDoesNotSupportIt(t *testing.T) {
	t.Parallel()
	node := httptest.NewServer(http.NotFoundHandler())
	defer node.Close()
	var printed strings.Builder
	env := &Env{In: strings.NewReader(""), Out: &printed, Err: &printed, LookupEnv: func(string) (string, bool) { return "", false }}
	require.NotZero(t, Main(t.Context(), env, []string{"allowlist", "list", "--api-url", node.URL, "--api-key", "key"}))
	require.Contains(t, printed.String(), "version does not support this command")
}
