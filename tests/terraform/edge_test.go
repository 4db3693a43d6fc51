package terraform

import (
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNewAPIKeyInheritsTheIPAllowListOfTheKeyThatTerraformUses(t *testing.T) {
	w := newWorkspace(t)
	w.env = append(w.env, "FLOTILLA_API_KEY="+w.cli("key create --allow-from 127.0.0.0/8"))
	w.write("main.tf", `resource "flotilla_api_key" "a" {}`)
	w.apply()
	require.Equal(t, "[127.0.0.0/8]", w.attribute("flotilla_api_key.a", "allow_list"))
	w.cli("allowlist clear --key " + w.attribute("flotilla_api_key.a", "id"))
	require.Equal(t, map[string]string{"flotilla_api_key.a": "allow_list"}, w.plan())

	w.write("mistakes.tf", `
		resource "flotilla_api_key" "anywhere" { allow_list = [] }
		resource "flotilla_api_key" "elsewhere" { allow_list = ["192.0.2.1"] }
		resource "flotilla_api_key" "within" { allow_list = ["127.0.0.1"] }`)
	require.Equal(t, 2, strings.Count(w.fail("plan"), "omit it to inherit"))
	w.write("mistakes.tf", `resource "flotilla_allow_list" "a" { ranges = ["192.0.2.1"] }`)
	require.Contains(t, w.fail("apply", "-auto-approve"), "Add this machine's address, 127.0.0.1.")
	require.Equal(t, 2, strings.Count(w.cli("key list"), "from 127.0.0.0/8"))
}

func TestImportShowsNoDiffForDefaultsAndReportsMissingSecrets(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", `
		resource "flotilla_tenant" "a" { name = "a" }
		resource "flotilla_issuer" "a" {
			name     = "a"
			issuer   = "https://127.0.0.1:1"
			audience = "flotilla:dev"
			rules    = [{ claims = { sub = "a" }, permissions = [{ actions = ["read"] }] }]
		}`)
	w.run("apply", "-auto-approve")
	w.remove("terraform.tfstate")
	w.run("import", "flotilla_issuer.a", "a")
	w.run("import", "flotilla_tenant.a", "a")
	require.Empty(t, w.plan())

	w.write("inside.tf", `
		provider "flotilla" {
			alias   = "a"
			api_key = flotilla_tenant.a.api_key
		}
		resource "flotilla_namespace" "shop" {
			provider = flotilla.a
			name     = "shop"
		}`)
	require.Contains(t, w.fail("apply", "-auto-approve"), "the secret of an imported tenant")
}

func TestManyResourcesWithUnknownValues(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", `
		resource "terraform_data" "later" { input = { n = 1, action = "read", headers = { a = "b" } } }
		locals { later = terraform_data.later.output }
		resource "flotilla_tenant" "a" {
			name   = "a"
			limits = { keys_max = local.later.n }
		}
		provider "flotilla" {
			alias   = "a"
			api_key = flotilla_tenant.a.api_key
		}
		resource "flotilla_api_key" "inside" { provider = flotilla.a }
		resource "flotilla_namespace" "a" {
			count = 25
			name  = "n${count.index}"
		}
		resource "flotilla_api_key" "a" {
			count       = 25
			allow_list  = ["192.0.2.${local.later.n}"]
			permissions = [{ actions = [local.later.action] }]
		}
		resource "flotilla_queue" "a" {
			name                  = "a"
			visibility            = "${local.later.n}m"
			deliveries_per_second = local.later.n / 3
		}
		resource "flotilla_queue" "unchanged" {
			name         = "unchanged"
			messages_max = min(1, local.later.n)
		}
		resource "flotilla_push_target" "a" {
			queue                     = flotilla_queue.a.name
			url                       = "http://127.0.0.1:1"
			paused                    = local.later.n > 1
			secret_headers_wo         = local.later.headers
			secret_headers_wo_version = local.later.n
			signing_secret_wo_version = local.later.n
		}`)
	w.apply()
	w.edit("n = 1,", "n = 2,")
	w.apply()
	w.run("destroy", "-auto-approve")
}

func TestDestroyKeepsANamespaceIfTheAPIKeyCannotReadItsContents(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", `
		resource "flotilla_namespace" "a" {
			for_each = toset(["key", "queue", "group", "lock"])
			name     = each.key
		}`)
	w.run("apply", "-auto-approve")
	for _, command := range []string{"kv put -n key a 1", "queue send -n queue a 1", "workgroup set -n group a --partitions 1", "lock -n lock a --at-least 1h -- true"} {
		w.cli(command)
	}
	require.Equal(t, 4, strings.Count(w.fail("destroy", "-auto-approve"), "is not empty"))
	for _, allow := range []string{"admin --allow read,inspect::other/", "admin,read,lease --allow inspect,queue-receive,lock::other/"} {
		w.env = append(w.env, "FLOTILLA_API_KEY="+w.cli("key create --allow "+allow))
		require.Equal(t, 4, strings.Count(w.fail("destroy", "-auto-approve"), "Cannot destroy"), allow)
	}
}

func TestProviderSendsNoSecuritySettingToAnOldServer(t *testing.T) {
	w := newWorkspace(t)
	// A proxy simulates an older server, which lacks the services that were added in 0.5.0.
	for variable, node := range map[string]string{"FLOTILLA_API_URL=": w.node.Info.APIURL, "FLOTILLA_OPS_URL=": w.node.Info.OpsURL} {
		target, err := url.Parse(node)
		require.NoError(t, err)
		proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			if strings.Contains(r.In.URL.Path, "RateLimitService") || strings.Contains(r.In.URL.Path, "MasterKeyService") {
				r.Out.URL.Path = "/unknown"
			}
		}})
		t.Cleanup(proxy.Close)
		w.env = append(w.env, variable+proxy.URL)
	}
	w.write("main.tf", `
		resource "flotilla_api_key" "a" { allow_list = ["192.0.2.1"] }
		resource "flotilla_tenant" "a" {
			name                = "a"
			deletion_protection = true
		}
		resource "flotilla_namespace" "a" {
			name                = "a"
			deletion_protection = true
		}`)
	_, problems, err := w.tofu("apply", "-auto-approve")
	require.Error(t, err)
	require.Equal(t, 3, strings.Count(problems, "0.5.0"), problems)
	require.Equal(t, map[string]string{"flotilla_api_key.a": "create", "flotilla_tenant.a": "create", "flotilla_namespace.a": "create"}, w.plan())
}
