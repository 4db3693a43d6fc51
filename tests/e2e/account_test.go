package e2e

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// asTenant returns a function that runs CLI commands with a tenant's API key as the only credential. That function returns the command's
// combined output.
func asTenant(t *testing.T, node *process.Process, key string) func(code int, args string) string {
	t.Helper()
	home := process.NewHome(t).With("FLOTILLA_API_URL="+node.Info.APIURL, "FLOTILLA_API_KEY="+key)
	return func(code int, args string) string {
		t.Helper()
		result := home.Run(t, strings.Fields(args)...)
		require.Equal(t, code, result.Code, "%s: %s", args, result.Stderr)
		return result.Stdout + result.Stderr
	}
}

func hundredNames(batch int) string {
	var names []string
	for i := range 100 {
		names = append(names, fmt.Sprintf("n%d-%d", batch, i))
	}
	return strings.Join(names, " ")
}

var printedKey = regexp.MustCompile(`flk_\S+`)

func TestAccountAllowListCommands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		run := asTenant(t, dev, dev.Info.APIKey)
		require.Contains(t, run(failed, "allowlist add 192.0.2.0/24"), "your address 127.0.0.1")
		for _, mistake := range []string{"allowlist set", "allowlist add 10.0.0.1/8", "allowlist add ::1 --key=", "key create --allow-from="} {
			run(usage, mistake)
		}
		file, utf16 := filepath.Join(t.TempDir(), "offices.txt"), []byte{0xff, 0xfe}
		for _, b := range []byte("127.0.0.1 # here\r\n2001:DB8::/32 \r\n") {
			utf16 = append(utf16, b, 0)
		}
		require.NoError(t, os.WriteFile(file, utf16, 0o600))
		require.Regexp(t, `^127.0.0.1\n2001:DB8::/32\n.*all other addresses are now rejected\n$`, run(done, "allowlist set --file "+file))
		require.Equal(t, "127.0.0.1\n", run(done, "allowlist remove 2001:db8::/32"))
		require.Equal(t, "127.0.0.1\n", run(done, "allowlist add 127.0.0.1/32"))
		require.Contains(t, run(usage, "allowlist remove 127.0.0.1"), "allowlist clear")
		run(failed, "allowlist set 127.0.0.0/8 --if-version 1")
		operate(t, dev, failed, "tenant set-limits dev --weight 2 --if-version 1")

		var editors []func() process.Result
		for i := range 5 {
			editors = append(editors, dev.Home.Begin(t, "", "allowlist", "add", fmt.Sprint("192.0.2.", i), "--data-dir", dev.DataDir),
				dev.Home.Begin(t, "", "origin", "add", fmt.Sprintf("https://%d.example", i), "--data-dir", dev.DataDir))
		}
		for _, wait := range editors {
			result := wait()
			require.Zero(t, result.Code, result.Stderr)
		}
		require.Equal(t, 5, strings.Count(run(done, "allowlist list"), "192.0.2."), "no concurrent edit is lost")
		require.Equal(t, 4, strings.Count(run(done, "origin remove https://0.example"), ".example"))

		var read struct{ Version string }
		require.NoError(t, json.Unmarshal([]byte(run(done, "origin list -o json")), &read))
		run(done, "origin set https://first.example --if-version "+read.Version)
		require.Contains(t, run(failed, "origin set https://second.example --if-version "+read.Version), "someone else has changed")
		require.Equal(t, "https://first.example\n", run(done, "origin list"))

		run(done, "allowlist remove 127.0.0.1 --force")
		require.Contains(t, run(denied, "kv put k v"), "127.0.0.1 is not on the tenant's allow-list")
		operate(t, dev, done, "allowlist add 127.0.0.1 --tenant dev")
		restricted := asTenant(t, dev, printedKey.FindString(run(done, "key create --allow-from 192.0.2.1,::1")))
		require.Contains(t, restricted(denied, "kv put k v"), "allowlist add 127.0.0.1 --key ID")
		reader := asTenant(t, dev, printedKey.FindString(run(done, "key create --allow read")))
		require.Contains(t, reader(denied, "key list"), `lacks the permission "admin": use another credential`)
		require.Regexp(t, `everything from 192.0.2.1,::1 +key:dev/`, run(done, "key list"))
	})
}

// Account commands try each URL in turn, so that a leaked API key can be revoked while the first node is down.
func TestAccountCommandsFailOverToTheNextNode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		run, urls := asTenant(t, dev, dev.Info.APIKey), " --api-url http://"+process.FreeAddress(t)+","+dev.Info.APIURL
		var created struct {
			APIKey struct{ ID string } `json:"api_key"`
		}
		require.NoError(t, json.Unmarshal([]byte(run(done, "key create -o json"+urls)), &created))
		run(done, "key revoke "+created.APIKey.ID+urls)
		require.Contains(t, run(done, "audit list --action RevokeAPIKey"+urls), created.APIKey.ID)
		for _, command := range []string{"namespace create staging", "tenant protect", "allowlist list", "sso show", "quota list"} {
			run(done, command+urls)
		}
		require.Regexp(t, `name +dev\n(?s:.*)deletion protection +true`, run(done, "tenant get"+urls))
	})
}

func TestAccountCommandExportsTheAuditLog(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		operate(t, dev, done, "tenant create neighbor --plan unlimited")
		operate(t, dev, done, "backup create neighbor backups")
		run := asTenant(t, dev, printedKey.FindString(operate(t, dev, done, "backup restore backups acme --from neighbor --api-keys new")))
		operate(t, dev, done, "tenant protect acme")
		byOperators := run(done, "audit export")
		require.Contains(t, byOperators, "a backup of another tenant")
		require.NotRegexp(t, `neighbor|127\.0\.0\.1`, byOperators)
		require.Regexp(t, `127\.0\.0\.1.*a backup of neighbor`, operate(t, dev, done, "audit export --tenant acme --since 0"))

		for batch := range 11 { // enough audit entries to need a second page
			run(done, "namespace create "+hundredNames(batch))
		}
		rows, err := csv.NewReader(strings.NewReader(run(done, "audit export --format csv --action createnamespaces --since 1h"))).ReadAll()
		require.NoError(t, err)
		require.Len(t, rows, 1+1100)
		require.Regexp(t, `\n\S+ +key:acme/\w+ +127.0.0.1:\d+ +TenantService.CreateNamespaces +n0-0 +namespace created\n$`, run(done, "audit list --subject n0-0"))
		require.Empty(t, run(done, "audit export --until 1h"))
		run(usage, "audit list --tenant neighbor")
		require.NotContains(t, operate(t, dev, done, "audit list --own"), "acme")

		// With an operator URL but no operator credential, the export must fail. It must not fall back to the API key and return only one
		// tenant's entries.
		noToken := process.NewHome(t).With("FLOTILLA_API_URL="+dev.Info.APIURL, "FLOTILLA_API_KEY="+dev.Info.APIKey, "FLOTILLA_OPS_URL="+dev.Info.OpsURL)
		require.Equal(t, usage, noToken.Run(t, "audit", "export").Code)
		require.NoError(t, os.Remove(dev.Info.OperatorFile))
		operate(t, dev, usage, "audit export")
	})
}

func TestAccountSettingsSurviveARestoreOrANamespaceMove(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		east := process.Dev(t)
		for _, command := range []string{
			"tenant create acme --protect --allow-from 192.0.2.0/24", "namespace create live --protect --tenant acme",
			"key create --tenant acme --allow-from 192.0.2.7", "backup create acme backups",
		} {
			operate(t, east, done, command)
		}
		require.Contains(t, operate(t, east, failed, "backup rewind acme/live backups --or-earlier --at "+time.Now().UTC().Format(time.RFC3339Nano)), "namespace unprotect live")
		check := func(node *process.Process) {
			t.Helper()
			require.Equal(t, "192.0.2.0/24\n", operate(t, node, done, "allowlist list --tenant acme"))
			require.Regexp(t, `from 192.0.2.7 +operator:`, operate(t, node, done, "key list --tenant acme"))
			require.Contains(t, operate(t, node, failed, "namespace delete live --tenant acme"), "namespace unprotect live")
			require.Contains(t, operate(t, node, failed, "tenant delete acme"), "tenant unprotect acme")
			operate(t, node, usage, "tenant unprotect acme --tenant other")
			operate(t, node, done, "tenant unprotect acme")
			require.Contains(t, operate(t, node, failed, "tenant delete acme"), "on 1 of its namespaces")
			operate(t, node, done, "namespace unprotect live --tenant acme")
			operate(t, node, done, "tenant delete acme")
		}
		restored := process.Dev(t)
		operate(t, restored, done, "backup restore "+filepath.Join(east.Home.Dir, "backups")+" acme")
		check(restored)

		for batch := range 6 { // enough namespaces for the backup to use the packed format and a batched restore
			operate(t, east, done, "namespace create "+hundredNames(batch))
		}
		packed, batched := filepath.Join(t.TempDir(), "packed"), process.Dev(t)
		require.Contains(t, operate(t, east, done, "backup create --all -o json "+packed), "packed")
		operate(t, batched, done, "backup restore --all "+packed)
		require.Contains(t, operate(t, batched, done, "audit list --tenant acme"), "RestoreTenants")
		check(batched)

		west := process.Dev(t)
		move := fmt.Sprintf("namespace move acme/live --to-ops-url %s --to-operator-token-file %s", west.Info.OpsURL, filepath.Join(west.DataDir, "operator.token"))
		operate(t, east, done, move+" --prepare")
		operate(t, east, done, "allowlist set 192.0.2.0/25 --tenant acme")
		require.Contains(t, operate(t, east, failed, move), "allow-list is narrower here")
		operate(t, east, done, move+" --allow-wider-access")
		check(west)
		operate(t, east, done, "tenant unprotect acme")
		operate(t, east, done, "tenant delete acme") // allowed, because the protected namespace is now in the other cluster
	})
}

func TestGoSDKManagesAccountSettings(t *testing.T) {
	t.Parallel()
	c, ctx := process.Shared(t).Client(t), t.Context()
	require.NoError(t, c.SetNamespaceProtection(ctx, "default", true))
	require.ErrorIs(t, c.DeleteNamespaces(ctx, "default"), flotilla.ErrDeletionProtected)
	require.NoError(t, c.SetTenantProtection(ctx, true))
	require.True(t, succeeds(c.TenantProtection(ctx))(t))
	var subjects []string
	for entry, err := range c.AuditLog(ctx, flotilla.AuditFilter{Action: "UpdateNamespace"}) {
		require.NoError(t, err)
		subjects = append(subjects, entry.GetSubject())
	}
	require.Equal(t, []string{"default"}, subjects)

	office := []string{"192.0.2.0/24"}
	key, _, err := c.CreateAPIKey(ctx, flotilla.APIKeySpec{AllowList: office})
	require.NoError(t, err)
	ranges, version, err := c.AllowList(ctx, key.ID)
	require.NoError(t, err)
	require.Equal(t, office, ranges)
	_, err = c.SetAllowList(ctx, flotilla.AllowListSpec{KeyID: key.ID, IfVersion: version + 1})
	require.ErrorIs(t, err, flotilla.ErrVersionMismatch)
	_, err = c.SetAllowList(ctx, flotilla.AllowListSpec{Ranges: office})
	require.ErrorIs(t, err, flotilla.ErrLockout)
	succeeds(c.SetAllowList(ctx, flotilla.AllowListSpec{Ranges: office, Force: true}))(t)
	_, _, err = c.Limits(ctx)
	require.ErrorIs(t, err, flotilla.ErrAddressNotAllowed)
}
