package terraform

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConditionalExpressionsWorkAsObjectValues(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", fmt.Sprintf(`
		variable "rw" { default = true } # unknown during validation
		resource "terraform_data" "late" { input = var.rw }
		locals {
			late        = terraform_data.late.output # also unknown during the plan
			permissions = [local.late ? { actions = ["write"] } : { actions = ["read"] }]
			rules       = [for sub in ["a", "b", "c"] : { claims = { sub = sub }, permissions = local.permissions }]
			roles       = [for rule in local.rules : merge(rule, { name = rule.claims.sub })]
		}
		resource "flotilla_api_key" "early" { permissions = var.rw ? [{ actions = ["write"] }] : [{ actions = ["read"] }] }
		resource "flotilla_api_key" "late" { permissions = local.permissions }
		resource "flotilla_issuer" "a" {
			name   = "a"
			issuer = "https://127.0.0.1:1"
			rules  = [local.late ? local.rules[0] : local.rules[1], local.rules[2]]
		}
		resource "flotilla_sso_provider" "a" {
			issuer                   = %q
			client_id                = "a"
			client_secret_wo         = "a"
			client_secret_wo_version = 1
			roles                    = [local.late ? local.roles[0] : local.roles[1], local.roles[2]]
			compatibility            = local.late ? { skip_userinfo = true } : { skip_userinfo = false }
		}`, newIdentityProvider(t)))
	key := func() string { return w.cli("key get " + w.attribute("flotilla_api_key.late", "id")) }
	w.apply()
	require.Contains(t, key(), "write")
	w.edit("default = true", "default = false")
	w.apply()
	require.NotContains(t, key(), "write")

	t.Log("an object is validated once it is known")
	w.edit(`[{ actions = ["read"] }]`, `[{ actions = null }]`)
	require.Contains(t, w.fail("plan"), "Missing Configuration for Required Attribute")
}
