package terraform

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAnApplyEndsAPauseOnlyIfTheConfigurationSaysSo(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", `
		locals {
			queue  = "first"
			paused = null
		}
		resource "flotilla_schedule" "a" {
			name   = "a"
			every  = "24h"
			queue  = local.queue
			paused = local.paused
		}
		resource "flotilla_trigger" "a" {
			name   = "a"
			prefix = "a/"
			queue  = local.queue
			paused = local.paused
		}`)
	w.apply()
	paused := func() (count int) {
		for _, noun := range []string{"schedule", "trigger"} {
			count += strings.Count(w.cli(noun+" get a -o json"), map[string]string{"schedule": `"paused":true`, "trigger": `"state":"paused"`}[noun])
		}
		return count
	}
	w.cli("schedule pause a")
	w.cli("trigger pause a")
	require.Empty(t, w.plan())
	w.edit(`"first"`, `"second"`)
	w.apply()
	require.Equal(t, 2, paused())

	w.edit("paused = null", "paused = false")
	w.apply()
	require.Zero(t, paused())

	t.Log("an apply takes over a trigger whose credential was revoked")
	w.edit("paused = false", "paused = null")
	secret := strings.TrimSpace(w.cli("key create --allow watch,queue-send"))
	w.cli("trigger set a a/ second --api-key " + secret)
	w.cli("key revoke " + strings.Split(secret, "_")[1])
	require.Eventually(t, func() bool {
		return strings.Contains(w.node.Home.Run(t, "trigger", "get", "a").Stdout, "credential-revoked")
	}, time.Minute, 100*time.Millisecond)
	require.Equal(t, map[string]string{"flotilla_trigger.a": "paused"}, w.plan())
	w.apply()
	require.Zero(t, paused())
}
