package terraform

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestEquivalentPermissionsDoNotReplaceTheAPIKey(t *testing.T) {
	w := newWorkspace(t)
	const address = "flotilla_api_key.a"
	configure := func(permissions string) {
		w.write("main.tf", `resource "flotilla_api_key" "a" { permissions = `+permissions+` }`)
	}
	configure(`[{ actions = ["read", "watch"] }, { actions = ["write"], prefix = "a/" }]`)
	w.apply()
	for _, same := range []string{
		`[{ actions = ["write"], prefix = "a/" }, { actions = ["read", "watch"] }]`,
		`[{ actions = ["watch"] }, { actions = ["write"], prefix = "a/" }, { actions = ["read"] }, { actions = ["read"], namespace = "a" }]`,
	} {
		configure(same)
		require.Empty(t, w.plan(), same)
	}
	for _, other := range []string{
		`[{ actions = ["read", "watch"] }, { actions = ["write"], prefix = "a/b/" }]`,
		`[{ actions = ["read", "watch", "write"] }]`,
		`[{ actions = ["read", "watch"] }, { actions = ["write"], prefix = "a/" }, { actions = ["read"], prefix = uuid() }]`,
		`null`,
	} {
		configure(other)
		require.Equal(t, map[string]string{address: "delete create"}, w.plan(), other)
	}

	t.Log("full access can be spelled out")
	w.apply()
	id := w.attribute(address, "id")
	for _, full := range []string{
		`[{ actions = ["read", "write", "watch", "lease", "lock", "queue-send", "queue-receive", "admin", "service-register", "service-resolve",
			"config-publish", "config-read", "work-group", "inspect", "queue-push"] }]`,
		`null`,
	} {
		configure(full)
		w.apply()
		require.Equal(t, id, w.attribute(address, "id"))
	}
}

func TestEquivalentValuesAreNotTreatedAsChanges(t *testing.T) {
	w := newWorkspace(t)
	public, _, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	w.write("main.tf", fmt.Sprintf(`
		locals {
			permissions = [{ actions = ["read"] }, { actions = ["write"] }]
			rules       = [for sub in ["a", "b"] : { claims = { sub = sub }, permissions = local.permissions }]
			ranges      = ["127.0.0.1", "2001:db8::/32"]
			indent      = ""
		}
		resource "flotilla_issuer" "a" {
			name   = "a"
			issuer = "https://127.0.0.1:1"
			jwks   = "${local.indent}${jsonencode({ keys = [{ kty = "OKP", crv = "Ed25519", x = %q }] })}"
			rules  = local.rules
		}
		resource "flotilla_sso_provider" "a" {
			issuer = %q
			client_id = "a"
			client_secret_wo = "a"
			client_secret_wo_version = 1
			roles = [for rule in local.rules : merge(rule, { name = rule.claims.sub })]
			compatibility = { skip_userinfo = true, omit_scopes = ["profile"] }
		}
		resource "flotilla_allow_list" "a" { ranges = local.ranges }
		resource "flotilla_api_key" "a" { allow_list = local.ranges }
		resource "flotilla_push_target" "a" {
			queue = "a"
			url = "http://127.0.0.1:1"
			headers = { x-team = "shop" }
			secret_headers_wo = { x-token = "a" }
			secret_headers_wo_version = 1
		}
		resource "flotilla_schedule" "a" {
			name  = "a"
			queue = "b"
			cron  = "0 7 ${local.indent}29 2 *"
		}
		resource "flotilla_config_document" "a" {
			name   = "a"
			body   = "{}"
			schema = "{\"type\":\"object\",${local.indent}\"maxProperties\":5}"
		}`, base64.RawURLEncoding.EncodeToString(public), newIdentityProvider(t)))
	w.apply()
	w.edit(`[{ actions = ["read"] }, { actions = ["write"] }]`, `[{ actions = ["write", "read"] }]`)
	w.edit(`["a", "b"]`, `["b", "a"]`)
	w.edit(`["127.0.0.1", "2001:db8::/32"]`, `["127.0.0.1/32", "2001:DB8::/33", "2001:db8:8000::/33"]`)
	w.edit(`indent      = ""`, `indent = "  "`)
	w.edit("x-t", "X-T")
	require.Empty(t, w.plan())

	t.Log("another change can be applied while the spellings differ")
	w.edit("secret_headers_wo_version = 1", "secret_headers_wo_version = 2")
	w.edit(`client_id = "a"`, `client_id = "b"`)
	w.apply()

	t.Log("values that are only similar are changes")
	w.edit(`"write", "read"`, `"write"`)
	w.edit(`, "2001:db8:8000::/33"`, "")
	w.edit("shop", "Shop")
	w.edit(`\":5`, `\":6`)
	w.edit("0 7 ", "0 8 ")
	w.edit(`body   = "{}"`, `body = "{ }"`) // whitespace in a body is a real change, because clients receive the exact bytes
	require.Equal(t, map[string]string{
		"flotilla_issuer.a": "rules", "flotilla_sso_provider.a": "roles", "flotilla_allow_list.a": "ranges", "flotilla_api_key.a": "allow_list",
		"flotilla_push_target.a": "headers", "flotilla_schedule.a": "cron", "flotilla_config_document.a": "body schema",
	}, w.plan())
	w.apply()
}

func TestOneApplyIsEnoughForEquivalentCollectionsThatContainUnknownValues(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", fmt.Sprintf(`
		resource "terraform_data" "late" {
			input            = "127.0.0.2"
			triggers_replace = "first"
		}
		locals {
			late        = terraform_data.late.output
			permissions = [for action in ["read", "write"] : { actions = [action], prefix = local.late }]
			rules       = [for sub in ["a", "b"] : { claims = { sub = sub }, permissions = local.permissions }]
			ranges      = ["127.0.0.1", local.late]
		}
		resource "flotilla_issuer" "a" {
			name   = "a"
			issuer = "https://127.0.0.1:1"
			rules  = local.rules
		}
		resource "flotilla_sso_provider" "a" {
			issuer = %q
			client_id = "a"
			client_secret_wo = "a"
			client_secret_wo_version = 1
			roles = [for rule in local.rules : merge(rule, { name = rule.claims.sub })]
		}
		resource "flotilla_allow_list" "a" { ranges = local.ranges }
		resource "flotilla_api_key" "a" { allow_list = local.ranges }
		resource "flotilla_api_key" "replaced" { permissions = local.permissions }
		resource "flotilla_api_key" "created_first" {
			permissions = local.permissions
			lifecycle { create_before_destroy = true }
		}
		resource "flotilla_push_target" "a" {
			queue = "a"
			url = "http://127.0.0.1:1"
			headers = { x-team = local.late }
		}`, newIdentityProvider(t)))
	w.apply()
	w.edit(`"first"`, `"second"`) // the output is unknown during the plan, and then has the same value
	w.edit(`["read", "write"]`, `["write", "read"]`)
	w.edit(`["a", "b"]`, `["b", "a"]`)
	w.edit(`"127.0.0.1"`, `"127.0.0.1/32"`)
	w.edit("x-team", "X-Team")
	w.apply()

	t.Log("another spelling on the server is not drift")
	w.cli("allowlist add 127.0.0.1")
	require.Empty(t, w.plan())
}

// Terraform normalizes strings to Unicode NFC, but the server stores them unchanged. That difference must not count as drift or as a
// concurrent change.
func TestUnicodeCombiningAccentsDoNotBlockUpdates(t *testing.T) {
	w := newWorkspace(t)
	const decomposed = "cafe\u0301"
	w.write("main.tf", `
		locals { word = "first" }
		resource "flotilla_config_document" "a" {
			name         = "a"
			content_type = "text"
			body         = local.word
		}
		resource "flotilla_schedule" "a" {
			name  = "a"
			queue = "a"
			every = "1d"
			body  = local.word
		}
		resource "flotilla_issuer" "a" {
			name   = "a"
			issuer = "https://127.0.0.1:1"
			rules  = [{ claims = { (local.word) = local.word }, permissions = [{ actions = ["read"], prefix = local.word }] }]
		}`)
	w.apply()
	w.write("a.txt", decomposed)
	w.cli("config publish a --type text " + filepath.Join(w.dir, "a.txt"))
	w.cli("schedule put a a " + decomposed + " --every 24h")
	_, err := w.tenant.SetIssuer(t.Context(), &flotillav1.SetIssuerRequest{Issuer: &flotillav1.Issuer{
		Name: "a", Issuer: "https://127.0.0.1:1", Rules: []*flotillav1.IssuerRule{{
			Claims:      map[string]string{decomposed: decomposed},
			Permissions: []*flotillav1.Permission{{Actions: []flotillav1.Action{flotillav1.Action_ACTION_READ}, Prefix: []byte(decomposed)}},
		}},
	}})
	require.NoError(t, err)
	w.edit("first", decomposed)
	require.Empty(t, w.plan())
	w.edit(decomposed, "second")
	require.Len(t, w.plan(), 3)
	w.apply()
}
