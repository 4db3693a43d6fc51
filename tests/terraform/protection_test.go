package terraform

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// tenantWithContents configures a tenant and a namespace, plus resources that depend on them. Terraform destroys the dependent resources
// first. So they survive only if deletion protection already makes `terraform plan` fail.
const tenantWithContents = `
	resource "flotilla_tenant" "acme" {
		name = "acme"
		# tenant
	}
	provider "flotilla" {
		alias   = "acme"
		api_key = flotilla_tenant.acme.api_key
	}
	resource "flotilla_namespace" "live" {
		provider = flotilla.acme
		name     = "live"
		# namespace
	}
	resource "flotilla_config_document" "limits" {
		provider  = flotilla.acme
		namespace = flotilla_namespace.live.name
		name      = "limits"
		body      = "{}"
	}
	resource "flotilla_api_key" "app" {
		provider    = flotilla.acme
		permissions = [{ actions = ["read"], namespace = flotilla_namespace.live.name }]
	}
	resource "flotilla_allow_list" "office" {
		provider = flotilla.acme
		ranges   = ["127.0.0.1"]
	}`

func TestDeletingAProtectedTenantFailsAtPlanTime(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", tenantWithContents)
	w.edit("# tenant", "deletion_protection = true")
	w.apply()
	const protected = `tenant "acme" has deletion protection`
	require.Contains(t, w.fail("destroy", "-auto-approve"), protected)
	require.Empty(t, w.plan(), "nothing was destroyed")

	t.Log("turning it off in the same plan is too late, because a replacement does not update the old tenant")
	w.edit("deletion_protection = true", "allow_replacement = true")
	w.edit(`name = "acme"`, `name = "other"`)
	require.Contains(t, w.fail("plan"), protected)
	w.edit(`name = "other"`, `name = "acme"`)
	w.apply()

	t.Log("a namespace that Terraform does not manage protects its tenant too")
	w.cli("namespace protect default --tenant acme")
	require.Contains(t, w.fail("plan", "-destroy"), "on 1 of its namespaces")
	w.cli("namespace unprotect default --tenant acme")
	w.run("destroy", "-auto-approve")
}

func TestDeletingAProtectedNamespaceFailsAtPlanTime(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", tenantWithContents)
	w.edit("# namespace", "deletion_protection = true\nforce_destroy = true")
	w.apply()
	const address, protected = "flotilla_namespace.live", `namespace "live" has deletion protection`
	configuration := w.read("main.tf")
	for name, change := range map[string]*strings.Replacer{
		"another name":    strings.NewReplacer(`name     = "live"`, `name = "prod"`),
		"an unknown name": strings.NewReplacer(`name     = "live"`, `name = uuid()`),
		"another address": strings.NewReplacer(`"live" {`, `"prod" {`, ".live.", ".prod."),
	} {
		w.write("main.tf", change.Replace(configuration))
		require.Contains(t, w.fail("apply", "-auto-approve"), protected, name)
		w.write("main.tf", configuration)
		require.Empty(t, w.plan(), name)
	}
	require.Contains(t, w.fail("plan", "-replace="+address), protected)
	w.run("taint", address)
	require.Contains(t, w.fail("plan"), protected)
	w.run("untaint", address)

	w.edit("deletion_protection = true", "")
	w.apply()
	w.run("apply", "-auto-approve", "-replace="+address)
}

func TestRenamingATenantRequiresAnOptIn(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", tenantWithContents)
	w.apply()
	first := w.attribute("flotilla_tenant.acme", "api_key")
	w.edit(`name = "acme"`, `name = "renamed"`)
	require.Contains(t, w.fail("apply", "-auto-approve"), "set allow_replacement = true")
	require.True(t, w.accepts(first))

	w.edit("# tenant", "allow_replacement = true")
	w.run("apply", "-auto-approve")
	require.NotEqual(t, first, w.attribute("flotilla_tenant.acme", "api_key"))
	w.apply() // a second apply recreates the resources in the new tenant

	t.Log("a name that is in use would fail only after the deletion")
	require.Contains(t, w.fail("plan", "-replace=flotilla_tenant.acme"), `tenant "renamed" already exists`)
	w.edit(`name = "renamed"`, `name = "acme"`)
	require.Contains(t, w.fail("plan"), `tenant "acme" is being deleted`)
	w.edit(`name = "acme"`, `name = "`+w.node.Info.Tenant+`"`)
	require.Contains(t, w.fail("plan"), "already exists")
}
