package cli

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
)

// An older server would accept these commands, and ignore their flags.
func TestCommandsDoNotReachAnOldServerAndNameTheRequiredVersion(t *testing.T) {
	t.Parallel()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost && !strings.HasSuffix(r.URL.Path, "/GetAllowList") {
			t.Errorf("the server received %s", r.URL.Path)
		}
		http.NotFound(w, r)
	}))
	defer node.Close()
	for _, line := range []string{
		"audit list --action create", "key create --tenant a --allow-from ::1", "key update abc --tenant a --limit connections_max=1",
		"namespace create a --tenant a --protect", "tenant create a --allow-from ::1", "tenant set-limits a --limit history_seconds=60",
		"allowlist list --tenant a", "key create --allow-from ::1 --api-key key --api-url " + node.URL,
	} {
		var printed strings.Builder
		env := &Env{In: strings.NewReader(""), Out: &printed, Err: &printed, LookupEnv: func(name string) (string, bool) {
			return "key", name == api.OperatorTokenVariable
		}}
		require.NotZero(t, Main(t.Context(), env, append(strings.Fields(line), "--ops-url", node.URL)), line)
		require.Contains(t, printed.String(), "needs a server of 0.5.0 or later", line)
	}
}
