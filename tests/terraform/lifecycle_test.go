package terraform

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestLifecycle(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", readFile(t, "testdata/everything.tf")+readFile(t, "testdata/trigger.tf"))
	// The shared file everything.tf omits job_retention, because the upgrade test applies it with an older provider that lacks the setting.
	w.edit(`"1h30m"`, `"1h30m"`+"\n"+`job_retention = "24h"`)
	output := w.apply()
	secret, worker := w.attribute("flotilla_api_key.worker", "secret"), w.attribute("flotilla_api_key.worker", "id")
	require.NotRegexp(t, "flk_|whsec_", output+w.run("show"))
	w.cli("kv put --namespace shop flags/dark on")
	asWorker := w.node.Home.With("FLOTILLA_API_URL="+w.node.Info.APIURL, "FLOTILLA_API_KEY="+secret, "FLOTILLA_NAMESPACE=shop")
	require.Zero(t, asWorker.Run(t, "kv", "get", "flags/dark").Code)
	require.Contains(t, asWorker.Run(t, "kv", "put", "flags/dark", "off").Stderr, "write")
	w.cli("kv delete --namespace shop flags/dark")

	t.Log("changes by hand are drift, except pauses")
	w.write("limits.yaml", "orders_max: 99")
	for _, command := range []string{
		"tenant set-limits acme --plan standard --limit keys_max=7",
		"namespace unprotect shop",
		"allowlist add 198.51.100.7",
		"allowlist add 198.51.100.7 --key " + worker,
		"queue set --namespace shop mails --visibility 5m",
		"push pause --namespace shop mails",
		"schedule pause --namespace shop digest",
		"trigger pause --namespace shop carts",
		"config publish --namespace shop app/limits " + filepath.Join(w.dir, "limits.yaml"),
	} {
		w.cli(command)
	}
	issuers, err := w.tenant.ListIssuers(t.Context(), &flotillav1.ListIssuersRequest{})
	require.NoError(t, err)
	issuer := issuers.GetIssuers()[0]
	issuer.Audience, issuer.Rules[0].Claims["sub"] = issuer.GetAudience()+":x", "repo:*"
	_, err = w.tenant.SetIssuer(t.Context(), &flotillav1.SetIssuerRequest{Issuer: issuer})
	require.NoError(t, err)
	require.Equal(t, map[string]string{
		"flotilla_tenant.acme": "limits plan", "flotilla_namespace.shop": "deletion_protection", "flotilla_allow_list.office": "ranges",
		"flotilla_api_key.worker": "allow_list", "flotilla_issuer.ci": "audience rules", "flotilla_queue.mails": "visibility",
		"flotilla_config_document.limits": "body",
	}, w.plan())
	w.edit(`"full access"`, `"renamed"`)
	w.edit(`"Acme"`, `"Acme Ltd"`)
	w.edit(`every = "24h"`, `at = "2099-01-31T09:00:00-05:00"`)
	w.apply()
	require.Equal(t, secret, w.attribute("flotilla_api_key.worker", "secret"))

	t.Log("everything can be imported")
	ids := map[string]string{
		"flotilla_tenant.acme": "acme", "flotilla_api_key.acme": "acme/" + w.attribute("flotilla_api_key.acme", "id"),
		"flotilla_namespace.shop": "shop", "flotilla_api_key.worker": worker, "flotilla_issuer.ci": "ci", "flotilla_allow_list.office": "tenant",
		"flotilla_queue.dead": "shop/mails/dead", "flotilla_queue.mails": "shop/mails", "flotilla_push_target.mails": "shop/mails",
		"flotilla_schedule.digest": "shop/digest", "flotilla_schedule.cleanup": "default/cleanup", "flotilla_config_document.limits": "shop/app/limits",
		"flotilla_trigger.carts": "shop/carts",
	}
	var imports strings.Builder
	for address, id := range ids {
		fmt.Fprintf(&imports, "import {\n to = %s\n id = %q\n provider = flotilla\n}\n", address, id)
	}
	configuration := w.read("main.tf")
	w.remove("terraform.tfstate")
	w.remove("main.tf")
	w.write("imports.tf", imports.String())
	require.Empty(t, w.plan("-generate-config-out=main.tf"))
	w.write("main.tf", configuration)
	w.write("imports.tf", strings.ReplaceAll(imports.String(), "provider = flotilla", ""))
	require.Empty(t, w.plan())
	w.apply()
	w.remove("imports.tf")
	require.NotRegexp(t, "flk_|whsec_", w.read("terraform.tfstate"))

	t.Log("destroy")
	require.Contains(t, w.fail("destroy", "-auto-approve", "-target=flotilla_namespace.shop"), "set deletion_protection = false")
	w.edit("deletion_protection = true", "")
	w.apply()
	state := w.read("terraform.tfstate")
	w.run("destroy", "-auto-approve")

	t.Log("a state from before the destroy finds that everything is gone")
	w.write("terraform.tfstate", state)
	for address := range ids {
		ids[address] = "create"
	}
	require.Equal(t, ids, w.plan())
	require.Contains(t, w.fail("apply", "-auto-approve", "-target=flotilla_tenant.acme"), "flotilla tenant resume acme")
}

// The manual's examples form one configuration, which creates a tenant and then uses that tenant's API key.
func TestExamplesInTheManualCanBeApplied(t *testing.T) {
	w := newWorkspace(t)
	w.remove("versions.tf")
	var examples strings.Builder
	for _, block := range regexp.MustCompile("(?s)```hcl\n(.*?)```").FindAllStringSubmatch(readFile(t, "../../docs/use/terraform.md"), -1) {
		examples.WriteString(block[1])
	}
	w.write("main.tf", examples.String())
	w.edit("https://app.example.com", "http://127.0.0.1:1")
	w.edit("0 7 * * *", "0 7 29 2 *")
	w.env = append(w.env, "TF_VAR_app_token=token")
	w.apply()
	require.NotContains(t, w.cli("namespace list"), "staging", "the environment's tenant")
	require.Contains(t, w.cli("namespace list --tenant acme"), "staging")
	w.edit("8000", "9000")
	w.apply()
	w.run("destroy", "-auto-approve")
}

func TestAPIKeyLimits(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", `resource "flotilla_api_key" "reports" {
  requests_per_second = 20
  connections_max     = 5
}`)
	w.apply()
	id := w.attribute("flotilla_api_key.reports", "id")
	require.Contains(t, w.cli("key get "+id), "up to 20 requests/s, 5 connections")
	w.cli("key update " + id + " --limit requests_per_second=0,bytes_per_second=7")
	require.Equal(t, map[string]string{"flotilla_api_key.reports": "bytes_per_second requests_per_second"}, w.plan())
	w.edit("= 5", "= 6")
	w.apply()
	require.Contains(t, w.cli("key get "+id), "up to 20 requests/s, 6 connections")
}
