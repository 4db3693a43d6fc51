package cli

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
)

// Tenant commands print the same output for a tenant's administrators and for cluster operators.
func TestTenantAdminsAndOperatorsGetTheSameOutput(t *testing.T) {
	t.Parallel()
	const key, replaced = `api_key { id: "abc" description: "billing" }`, `replaced { id: "old" expire_time { seconds: 7 } }`
	for line, told := range map[string]struct{ answer, fields, want string }{
		"namespace create live":        {"CreateNamespacesResponse", `namespaces { name: "live" }`, "live\n"},
		"namespace list":               {"ListNamespacesResponse", `namespaces { name: "live" create_time { seconds: 7 } }`, "live  1970-01-01T00:00:07Z\n"},
		"namespace delete live --yes":  {"DeleteNamespacesResponse", "", "live is deleted\n"},
		"namespace delete a b -o json": {"DeleteNamespacesResponse", "", `{"done":"a is deleted"}` + "\n" + `{"done":"b is deleted"}`},
		"key create":                   {"CreateAPIKeyResponse", key + ` secret: "s3"`, "s3\n"},
		"key create -o json":           {"CreateAPIKeyResponse", key + ` secret: "s3"`, `{"api_key":{"id":"abc","description":"billing"},"secret":"s3"}`},
		"key list":                     {"ListAPIKeysResponse", `api_keys { id: "abc" description: "billing" }`, "billing\n"},
		"key rotate old -o json":       {"RotateAPIKeyResponse", key + replaced + ` secret: "s3"`, `"replaced":{"id":"old",`},
		"key revoke old":               {"RevokeAPIKeyResponse", "", "old is revoked\n"},
		"key revoke old -o json":       {"RevokeAPIKeyResponse", "", `{"done":"old is revoked"}`},
	} {
		ask := func(said string, flags ...string) string {
			var stdout bytes.Buffer
			env := &Env{In: strings.NewReader(""), Out: &stdout, Err: io.Discard, LookupEnv: func(name string) (string, bool) {
				return "key", name == target.APIKeyVariable || name == api.OperatorTokenVariable
			}}
			require.Zero(t, Main(t.Context(), env, append(strings.Fields(line), append(flags, serveAnswers(t, said))...)), line)
			return stdout.String()
		}
		tenant := ask("v1."+told.answer+" "+told.fields, "--api-url")
		require.Contains(t, tenant, told.want, line)
		require.Equal(t, tenant, ask("admin.v1."+told.answer+" "+told.fields, "--tenant", "acme", "--ops-url"), line)
	}
}

// Commands that only print a confirmation also support -o json.
func TestOperatorActionsSupportJSON(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"operator delete ann":         "ann is deleted\n",
		"operator delete ann -o json": `{"done":"ann is deleted"}` + "\n",
	} {
		var stdout bytes.Buffer
		env := &Env{In: strings.NewReader(""), Out: &stdout, Err: io.Discard, LookupEnv: func(name string) (string, bool) {
			return "key", name == api.OperatorTokenVariable
		}}
		require.Zero(t, Main(t.Context(), env, append(strings.Fields(line), "--ops-url", serveAnswers(t, ""))), line)
		require.Equal(t, want, stdout.String(), line)
	}
}
