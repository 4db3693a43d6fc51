package terraform

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDestroyKeepsDataUnlessForced(t *testing.T) {
	w := newWorkspace(t)
	w.cli("queue send mails later --delay 1h") // the queue exists before Terraform configures it
	w.write("main.tf", `
		resource "flotilla_queue" "mails" {
			name          = "mails"
			force_destroy = false
		}
		resource "flotilla_namespace" "shop" {
			name          = "shop"
			force_destroy = false
		}`)
	w.apply()
	w.write("a.json", "{}")
	for _, command := range []string{
		"kv put a 1", "lease grant 1h", "queue send a 1", "schedule put a a 1 --every 24h", "config publish a " + filepath.Join(w.dir, "a.json"),
		"trigger set a none/ a",
	} {
		w.cli(command + " --namespace shop")
	}
	problems := w.fail("destroy", "-auto-approve")
	require.Contains(t, problems, `queue "mails" is not empty (messages: 1)`)
	require.Contains(t, problems, "it has keys, leases, queues, schedules, configuration documents, triggers")
	require.Empty(t, w.plan())

	w.edit("false", "true")
	w.apply()
	w.run("destroy", "-auto-approve")
	require.NotContains(t, w.cli("queue list"), "mails")
	require.NotContains(t, w.cli("namespace list"), "shop")
}

func TestAnotherPersonsChangeIsNotOverwritten(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", `
		locals { n = 1 }
		resource "flotilla_tenant" "a" {
			name   = "a"
			weight = local.n
		}
		resource "flotilla_queue" "a" {
			name         = "a"
			messages_max = local.n
		}
		resource "flotilla_push_target" "a" {
			queue       = "b"
			url         = "http://127.0.0.1:1"
			concurrency = local.n
		}
		resource "flotilla_schedule" "a" {
			name  = "a"
			queue = "a"
			every = "${local.n}d"
		}
		resource "flotilla_config_document" "a" {
			name = "a"
			body = local.n
		}
		resource "flotilla_issuer" "a" {
			name   = "a"
			issuer = "https://127.0.0.1:1"
			rules  = [{ claims = { sub = "a" }, permissions = [{ actions = ["read"] }] }]
		}
		resource "flotilla_allow_list" "a" { ranges = ["127.0.0.1", "192.0.2.${local.n}"] }`)
	w.apply()
	w.edit("n = 1", "n = 2")
	require.Len(t, w.plan(), 6)
	w.write("a.json", "3")
	for _, command := range []string{
		"tenant set-limits a --weight 3", "queue set a --messages-max 3", "push pause b", "schedule pause a", "allowlist add 192.0.2.3",
		"config publish a --percent 10 " + filepath.Join(w.dir, "a.json"),
	} {
		w.cli(command)
	}
	require.Equal(t, 6, strings.Count(w.fail("apply", "plan"), "changed after this plan was made"))
	require.Len(t, w.plan(), 6)
	require.Contains(t, w.fail("apply", "plan"), "has an active rollout")

	w.remove("terraform.tfstate")
	require.Contains(t, w.fail("plan"), `tenant "a" already exists`)
	w.run("import", "flotilla_tenant.a", "a")
	require.Equal(t, 6, strings.Count(w.fail("apply", "-auto-approve"), "It already exists"))
}

func TestConfigurationMistakesFailAtPlanTime(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", `
		resource "flotilla_api_key" "none" { permissions = [] }
		resource "flotilla_api_key" "typo" {
			permissions = [{ actions = ["reed"], namespace = "" }]
			expires_at  = "tomorrow"
		}
		resource "flotilla_tenant" "a" {
			name   = "a"
			limits = { rps = 1 }
		}
		resource "flotilla_schedule" "a" {
			name   = "a"
			queue  = "a"
			jitter = "1 minute"
		}
		resource "flotilla_push_target" "a" {
			queue             = "a"
			url               = "http://127.0.0.1:1"
			secret_headers_wo = { Authorization = "x" }
		}`)
	problems := w.fail("plan")
	for _, want := range []string{
		"permissions list must contain at least 1", `got: "reed"`, "namespace string length must be at least 1", `invalid time "tomorrow"`, `got: "rps"`,
		`invalid duration "1 minute"`, "one (and only one) of", `"secret_headers_wo_version" must be specified`,
	} {
		require.Contains(t, problems, want)
	}
}

func TestResourcesStayInTerraformStateWhenTheCredentialIsRejected(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", `resource "flotilla_queue" "a" { name = "a" }`)
	w.apply()
	w.cli("tenant suspend " + w.node.Info.Tenant)
	require.Contains(t, w.fail("plan"), "suspended")

	proxy := httptest.NewServer(http.NotFoundHandler())
	defer proxy.Close()
	w.env = append(w.env, "FLOTILLA_API_URL="+proxy.URL)
	require.Contains(t, w.fail("plan"), "404")
}
