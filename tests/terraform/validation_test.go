package terraform

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConfiguringAnInvalidPermissionDoesNotRevokeTheExistingAPIKey(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", `resource "flotilla_api_key" "a" { permissions = [{ actions = ["read"], prefix = "jobs/" }] }`)
	w.apply()
	id := w.attribute("flotilla_api_key.a", "id")
	w.edit(`"read"`, `"read", "lease"`)
	require.Contains(t, w.fail("apply", "-auto-approve"), "lease applies to the whole namespace")
	require.Contains(t, w.cli("key list"), id)
}

func TestConfiguringAPastExpiryTimeDoesNotRevokeTheExistingAPIKey(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", `resource "flotilla_api_key" "a" { expires_at = "2090-01-01T00:00:00Z" }`)
	w.apply()
	id := w.attribute("flotilla_api_key.a", "id")
	w.edit("2090", "2020")
	require.Contains(t, w.fail("apply", "-auto-approve"), "must be in the future")
	require.Contains(t, w.cli("key list"), id)

	w.cli("key revoke " + id) // as if it had expired and been removed
	w.run("destroy", "-auto-approve")
}

// An example is a resource with some arguments, which are separated by semicolons. The remaining arguments come from validArguments.
type example struct{ kind, arguments, problem string }

// validArguments returns the required arguments of each kind of resource. The placeholder NAME stands for a name that is unique to each
// example.
func validArguments(identityProvider string) map[string]string {
	return map[string]string{
		"tenant":          `name = "NAME"`,
		"namespace":       `name = "NAME"`,
		"queue":           `name = "NAME"`,
		"allow_list":      `ranges = ["127.0.0.1"]`,
		"config_document": `name = "NAME"; body = "{}"`,
		"schedule":        `name = "NAME"; queue = "NAME"; every = "1d"`,
		"push_target":     `queue = "NAME"; url = "http://127.0.0.1:1"`,
		"issuer":          `name = "NAME"; issuer = "https://127.0.0.1:1"; rules = [local.rule]`,
		"sso_provider":    `issuer = "` + identityProvider + `"; client_id = "a"; client_secret_wo = "a"; client_secret_wo_version = 1; roles = []`,
	}
}

// writeExamples writes main.tf, and returns the examples by resource address. In that file, local.text[N] is a string of N bytes, and
// local.later is unknown at plan time.
func (w *workspace) writeExamples(examples []example) map[string]example {
	var configuration strings.Builder
	configuration.WriteString(`
		resource "terraform_data" "later" {
			input = {
				word = "later", n = 2, yes = true, action = "read", range = "127.0.0.1", url = "https://127.0.0.1:1", duration = "2h",
				cron = "0 7 29 2 *", zone = "Europe/Berlin", overlap = "allow", body = "{\"a\":1}", type = "json", map = { a = "b" },
				secret = "whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA", permissions = local.read, rules = [local.rule], plan = "free",
			}
		}
		locals {
			later = terraform_data.later.output
			text  = { for n in [251, 252, 256, 257, 512, 1024, 1025] : n => format("%0${n}d", 0) }
			read  = [{ actions = ["read"], namespace = null, prefix = null }]
			lease = [{ actions = ["lease"], prefix = "a" }]
			rule  = { claims = { sub = "a" }, permissions = local.read }
			role  = merge(local.rule, { name = "a" })
		}`)
	valid, byAddress := validArguments(newIdentityProvider(w.t)), map[string]example{}
	for i, e := range examples {
		name, arguments := fmt.Sprint("e", i), map[string]string{}
		for argument := range strings.SplitSeq(valid[e.kind]+";"+e.arguments, ";") {
			if key, _, ok := strings.Cut(argument, "="); ok {
				arguments[strings.TrimSpace(key)] = strings.ReplaceAll(argument, "NAME", name)
			}
		}
		fmt.Fprintf(&configuration, "\nresource \"flotilla_%s\" %q {\n%s\n}\n", e.kind, name, strings.Join(slices.Sorted(maps.Values(arguments)), "\n"))
		byAddress["flotilla_"+e.kind+"."+name] = e
	}
	w.write("main.tf", configuration.String())
	return byAddress
}

func invalidExamples() []example {
	return []example{
		{"tenant", `name = "Acme"`, "Acme"},
		{"tenant", `name = "flotilla-a"`, "flotilla-a"},
		{"tenant", `plan = "gold"`, "unknown plan"},
		{"tenant", `weight = 101`, "weight"},
		{"tenant", `description = local.text[257]`, "description"},
		{"tenant", `limits = { key_bytes_max = 4097, keys_max = local.later.n }`, "key_bytes_max"},
		{"tenant", `limits = { value_bytes_max = 4194305 }`, "value_bytes_max"},
		{"tenant", `limits = { txn_operations_max = 1025 }`, "txn_operations_max"},
		{"tenant", `limits = { request_bytes_max = 16383 }`, "request_bytes_max"},
		{"tenant", `limits = { history_seconds = 3599 }`, "history_seconds"},
		{"namespace", `name = "my_shop"`, "my_shop"},
		{"api_key", `permissions = local.lease`, "lease applies"},
		{"api_key", `permissions = [{ actions = ["lease", local.later.action], prefix = "a", namespace = local.later.word }]`, "lease applies"},
		{"api_key", `permissions = [{ actions = ["admin"], namespace = "a" }]`, "admin applies"},
		{"api_key", `permissions = [{ actions = [local.later.action], namespace = "Shop" }]`, "Shop"},
		{"api_key", `permissions = [for i in range(65) : local.read[0]]`, "at most 64"},
		{"api_key", `description = local.text[257]`, "description"},
		{"api_key", `allow_list = ["10.0.0.1/8", local.later.range]`, "host bits"},
		{"api_key", `tenant = "Acme"`, "Acme"},
		{"allow_list", `ranges = ["127.0.0.1", "office"]`, "office"},
		{"issuer", `name = "CI"`, "CI"},
		{"issuer", `issuer = "http://127.0.0.1:1"; rules = local.later.rules`, "https URL"},
		{"issuer", `audience = "flotilla:other"`, `must be "flotilla:dev"`},
		{"issuer", `jwks = "{}"`, "jwks"},
		{"issuer", `rules = []`, "1 to 16 rules"},
		{"issuer", `rules = [{ claims = {}, permissions = local.read }]`, "1 to 16 claims"},
		{"issuer", `rules = [{ claims = local.later.map, permissions = local.lease }]`, "lease applies"},
		{"sso_provider", `issuer = "ftp://127.0.0.1:1"`, "https URL"},
		{"sso_provider", `issuer = "https://127.0.0.1:1/${local.text[512]}"`, "https URL"},
		{"sso_provider", `client_id = local.text[257]`, "client_id"},
		{"sso_provider", `client_secret_wo = local.text[1025]`, "client_secret_wo"},
		{"sso_provider", `client_secret_wo = "a\nb"`, "client_secret_wo"},
		{"sso_provider", `name_claim = "full name"`, "name_claim"},
		{"sso_provider", `scopes = ["a b"]`, "scopes"},
		{"sso_provider", `scopes = range(17)`, "scopes"},
		{"sso_provider", `session_lifetime = "899s"`, "session_lifetime"},
		{"sso_provider", `session_lifetime = "30d1s"`, "session_lifetime"},
		{"sso_provider", `roles = [local.role, local.role]`, "two roles"},
		{"sso_provider", `roles = [for i in range(33) : merge(local.rule, { name = i })]`, "at most 32"},
		{"sso_provider", `roles = [merge(local.rule, { name = "Staff" })]`, "Staff"},
		{"sso_provider", `roles = [merge(local.role, { claims = { email = "*@example.com" } })]`, "only at the end"},
		{"sso_provider", `roles = [merge(local.role, { permissions = local.lease })]`, "lease applies"},
		{"queue", `namespace = "Shop"`, "Shop"},
		{"queue", `name = local.text[257]`, "queue_name_bytes_max"},
		{"queue", `visibility = "13h"; name = "NAME-${local.later.word}"`, "visibility"},
		{"queue", `retention = "1s"`, "retention"},
		{"queue", `deliveries_max = 3`, "dead_letter_queue"},
		{"queue", `dead_letter_queue = "NAME"`, "another queue"},
		{"queue", `stops = true; deliveries_max = local.later.n; dead_letter_queue = local.later.word`, "FIFO"},
		{"queue", `fifo = true; group_in_flight_max = 2`, "group_in_flight_max"},
		{"queue", `deliveries_per_second = -1`, "deliveries_per_second"},
		{"push_target", `namespace = "Shop"`, "Shop"},
		{"push_target", `queue = local.text[252]`, "251 bytes"},
		{"push_target", `url = "127.0.0.1:1/jobs"`, "invalid URL"},
		{"push_target", `url = "http://127.0.0.2:1"`, "operator"},
		{"push_target", `headers = { Host = local.later.word }`, "reserved"},
		{"push_target", `headers = { a = "1" }; secret_headers_wo = { A = "2" }; secret_headers_wo_version = 1`, "set twice"},
		{"push_target", `signing_secret_wo = "hunter2"; signing_secret_wo_version = 1`, "invalid signing secret"},
		{"push_target", `concurrency = 1001`, "concurrency"},
		{"push_target", `timeout = "999ms"`, "timeout"},
		{"push_target", `timeout = "30m1s"`, "timeout"},
		{"push_target", `retry_period = "999ms"`, "retry_period"},
		{"push_target", `retry_period = "30d1s"`, "retry_period"},
		{"push_target", `backoff_min = "99ms"`, "backoff_min"},
		{"push_target", `backoff_min = "2h"`, "backoff_max"},
		{"schedule", `namespace = "Shop"`, "Shop"},
		{"schedule", `every = null; cron = "0 25 * * *"; queue = local.later.word`, "cron"},
		{"schedule", `every = null; cron = "0 7 30 2 *"`, "never due"},
		{"schedule", `every = null; at = "2020-01-01T00:00:00Z"`, "never due"},
		{"schedule", `every = null; cron = local.later.cron; zone = "Europe/Atlantis"`, "zone"},
		{"schedule", `zone = "UTC"`, "only to cron"},
		{"schedule", `every = "1m"; jitter = "1m"`, "jitter"},
		{"schedule", `catch_up = 2`, "catch_up"},
		{"schedule", `priority = 10`, "priority"},
		{"config_document", `namespace = "Shop"`, "Shop"},
		{"config_document", `body = "{"`, "body"},
		{"config_document", `body = ""`, "body"},
		{"config_document", `schema = jsonencode({ required = ["a"] })`, "does not satisfy"},
		{"config_document", `schema = "{"; body = local.later.body`, "schema"},
		{"config_document", `comment = local.text[1025]`, "comment"},
	}
}

func TestInvalidValuesFailAtPlanTime(t *testing.T) {
	w := newWorkspace(t)
	// The tenant's deletion grace period is not in invalidExamples, because the server validates it only when deleting a tenant, not when
	// creating one.
	examples := w.writeExamples(append(invalidExamples(), example{"tenant", `deletion_grace_period = "90d1s"`, "deletion_grace_period"}))
	problems := w.errors("plan")
	for address, e := range examples {
		t.Run(address, func(t *testing.T) { require.Contains(t, problems[address], e.problem, e) })
	}
	require.NotContains(t, fmt.Sprint(problems), "hunter2")
}

// The previously released provider sends these invalid values without validating them. The test uses that provider to check that the
// server rejects them too.
func TestServerRejectsTheValuesThatTheProviderRejects(t *testing.T) {
	w := newWorkspace(t)
	w.install(releasedProvider)
	examples := w.writeExamples(invalidExamples())
	problems := w.errors("apply", "-auto-approve")
	for address, e := range examples {
		t.Run(address, func(t *testing.T) {
			require.Contains(t, problems[address], "Cannot create", e)
			require.NotContains(t, problems[address], "already exists", e)
		})
	}
}

func TestBoundaryValuesAndUnknownValuesPassValidation(t *testing.T) {
	w := newWorkspace(t)
	w.writeExamples([]example{
		{kind: "tenant", arguments: `weight = 100; description = local.text[256]; deletion_grace_period = "90d";
			limits = { key_bytes_max = 4096, value_bytes_max = 4194304, txn_operations_max = 1024, request_bytes_max = 16384, history_seconds = 3600 }`},
		{kind: "tenant", arguments: `name = local.later.word; plan = local.later.plan; weight = local.later.n; deletion_grace_period = local.later.duration`},
		{kind: "namespace", arguments: `name = local.later.word`},
		{kind: "api_key", arguments: `description = local.text[256]; permissions = local.later.permissions; allow_list = [local.later.range]`},
		{kind: "api_key", arguments: `tenant = flotilla_tenant.e1.name; permissions = [{ actions = local.later.permissions[0].actions }]`},
		{kind: "allow_list", arguments: `ranges = [local.later.range]`},
		{kind: "issuer", arguments: `name = local.later.word; issuer = local.later.url; audience = "flotilla:dev:${local.later.word}"; rules = local.later.rules`},
		{kind: "issuer", arguments: `audience = "flotilla:dev:a"; rules = [{ claims = local.later.map, permissions = local.read }]`},
		{kind: "issuer", arguments: `rules = [{ claims = { sub = local.later.word }, permissions = local.later.permissions }]`},
		{kind: "sso_provider", arguments: `client_id = local.text[256]; client_secret_wo = local.text[1024]; session_lifetime = "15m";
			scopes = concat(range(15), [local.later.word]); name_claim = local.later.word;
			roles = [for i in range(32) : { name = "${local.later.word}${i}", claims = { groups = "a*" }, permissions = local.read }]`},
		{kind: "queue", arguments: `name = "NAME-${local.later.word}"; namespace = flotilla_namespace.e2.name; dead_letter_queue = local.later.word; deliveries_max = 1`},
		{kind: "queue", arguments: `stops = true; fifo = local.later.yes; deliveries_max = local.later.n; dead_letter_queue = "a"`},
		{kind: "queue", arguments: `in_flight_max = local.later.n; group_in_flight_max = 2; fifo = !local.later.yes`},
		{kind: "push_target", arguments: `queue = local.text[251]; concurrency = 1000; timeout = "30m"; retry_period = "30d"; backoff_min = "12h"; backoff_max = "12h"`},
		{kind: "push_target", arguments: `timeout = "1s"; retry_period = "1s"; backoff_min = "100ms"; backoff_max = "100ms"`},
		{kind: "push_target", arguments: `queue = local.later.word; url = local.later.url; backoff_min = "2h"; backoff_max = local.later.duration;
			signing_secret_wo = local.later.secret; signing_secret_wo_version = 1; headers = local.later.map`},
		{kind: "schedule", arguments: `name = local.later.word; every = local.later.duration; jitter = "1h"; catch_up = 2; overlap = local.later.overlap`},
		{kind: "schedule", arguments: `every = local.later.yes ? null : "1h"; cron = local.later.cron; zone = "Europe/Berlin"`},
		{kind: "schedule", arguments: `every = null; cron = "0 7 29 2 *"; zone = local.later.zone`},
		{kind: "config_document", arguments: `name = local.later.word; body = local.later.body; schema = jsonencode({ required = ["a"] })`},
		{kind: "config_document", arguments: `body = "not JSON"; content_type = local.later.yes ? "text" : "json"`},
	})
	w.apply()
	w.run("destroy", "-auto-approve")
}
