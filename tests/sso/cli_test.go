package sso

import (
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestIntegrationSSOCommands(t *testing.T) {
	integration.Test(t)
	home, api, ops := process.NewHome(t), process.FreeAddress(t), process.FreeAddress(t)
	home.Launch(t, "dev", "--data-dir", t.TempDir(), "--allow-private-issuers", "--listen-api", api, "--listen-ops", ops, "--listen-etcd", "127.0.0.1:0").Await(t, "Press Ctrl-C")
	tenant, operators := &account{endpoints: "http://" + api + "/sso/tenants/dev/"}, &account{endpoints: "http://" + ops + "/sso/operators/"}
	p := startProvider(t, tenant.endpoints+"callback", operators.endpoints+"callback")
	run := func(input, line string) string {
		result := home.RunWithInput(t, input, strings.Fields(line)...)
		require.Zero(t, result.Code, "%s: %s", line, result.Stderr)
		return result.Stdout
	}
	fails := func(line, want string) {
		result := home.Run(t, strings.Fields(line)...)
		require.NotZero(t, result.Code, line)
		require.Contains(t, result.Stderr, want)
	}
	login := func(user, want string, edit func(*url.URL), args ...string) (page string) {
		command := home.Launch(t, append(args, "--no-browser")...)
		link := "http://" + command.Await(t, "  http://")
		if edit != nil {
			_, page = browse(t, link, user, edit)
			require.Contains(t, page, "another sign-in")
		}
		_, page = browse(t, link, user, nil)
		command.Await(t, want)
		return page
	}

	require.Contains(t, run("", "sso show"), tenant.endpoints+"callback")
	fails("login --no-browser", "not set up")
	fails("login nobody --device", "not set up")
	for _, noun := range []string{"sso", "operator sso"} {
		run("\ufeffsecret\r\n", noun+" set --client-id flotilla --client-secret-file - --issuer "+string(p))
	}
	fails("sso role set admins --claim groups=admins", "--allow is required")
	run("", "sso role set admins --claim groups=admins --allow everything")
	run("", "operator sso role set admins --claim groups=admins --role owner")
	run("", "operator sso role set admins --claim groups=admins") // keeps the operator role
	fails("sso set --session-lifetime 1h --if-version 1", "someone else has changed")
	run("", "sso set --skip-userinfo --omit-scopes profile")
	run("", "sso set --omit-scopes email")
	require.Regexp(t, `omitted scopes +email\nskip UserInfo +true`, run("", "sso show"))
	run("", "sso set --skip-userinfo=false --omit-scopes=")
	require.Regexp(t, `admins +groups=admins +everything`, run("", "sso role list"))

	p.setGroups(t, "bob", "sales")
	require.Contains(t, login("bob", `the claim "groups" is ["sales"]`, nil, "login"), "no role matches")
	require.Contains(t, login("ann", "signed in as ann@example.com (admins)", setting("/authorize", "state", "other"), "login"), "You are signed in")
	run("{}", "config publish flags -")
	require.Contains(t, run("", "config history flags"), "user:dev/ann@example.com")
	require.Contains(t, run("", "console --read-only"), "#token=")
	login("ann", "the current context is dev-sso", nil, "operator", "login")
	run("", "tenant create acme")
	run("", "operator logout")
	fails("tenant list", "no operator credential")

	device := home.Launch(t, "login", "--device", "-o", "json")
	tenant.approve(t, "cat", device.Await(t, "enter the code "))
	file, _, _ := strings.Cut(device.Await(t, `"token_file":"`), `"`)
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.EqualValues(t, 0o600, info.Mode().Perm())
	require.Regexp(t, `(?s)cat@example.com +admins +device.*ann@example.com +admins +cli`, run("", "sso session list"))
	run("", "sso session revoke --person ann@example.com")
	fails("sso session revoke --person ann@example.com", "no active session")
	run("", "logout")
	require.NoFileExists(t, file)
	require.Contains(t, run("", "logout"), "not signed in")
	fails("kv get k", "flotilla login")
	require.NotContains(t, run("", "sso session list --context dev"), "example.com")

	login("dan", "signed in as dan@example.com", nil, "login", "dev", "--api-url", "http://"+api)
	key := strings.TrimSpace(run("", "key create --description laptop"))
	run("", "push set mine "+string(p))
	run("", "context use dev")
	run("", "push set other "+string(p))
	run("", "push set keyed "+string(p)+" --api-key "+key)
	run("", "key create --api-key "+key)
	require.Contains(t, run("", "key list"), " (dan@example.com)")
	preview := run("", "sso offboard dan@example.com --dry-run")
	require.Regexp(t, `(?s)session .*API key .*API key .*"laptop".*push target +default/keyed.*push target +default/mine`, preview)
	require.NotContains(t, preview, "default/other")
	require.NotContains(t, run("", "push list"), "paused")
	require.Equal(t, strings.Count(preview, "\n"), strings.Count(run("", "sso offboard user:dev/dan@example.com"), "\n"))
	require.Equal(t, 2, strings.Count(run("", "push list"), "paused"))
	fails("kv put k v --api-key "+key, "revoked")
	require.JSONEq(t, "[]", run("", "sso offboard dan@example.com -o json"))

	run("", "context set other --api-key flk_other --api-url http://"+api)
	fails("login dev --no-browser --context other", "another address, tenant or credential")
	run("", "sso role delete admins --context dev")
	fails("sso delete --context dev --if-version 1", "someone else has changed")
	run("", "sso delete --context dev")
	require.Contains(t, run("", "sso show --context dev"), "single sign-on is off")
}
