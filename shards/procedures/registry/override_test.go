package registry_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/registry"
	"github.com/flotillakv/flotilla/shards/proceduretest"
)

const (
	passing  = flotillav1.Health_HEALTH_PASSING
	critical = flotillav1.Health_HEALTH_CRITICAL
	// operator is the token in an operator's requests.
	operator = 0
	dayMS    = 24 * 60 * 60 * 1000
)

func setHealth(t *testing.T, n *proceduretest.Namespace, token uint64, health flotillav1.Health, note string) {
	t.Helper()
	proceduretest.Must[*flotillav1.SetHealthResponse](t, n, &flotillav1.SetHealthRequest{Service: "orders", Id: "a", Token: token, Health: health, Note: note})
}

func registerAgain(t *testing.T, n *proceduretest.Namespace, lease int64, former uint64) uint64 {
	t.Helper()
	req := &flotillav1.RegisterInstanceRequest{Instance: instance("a"), Lease: lease, FormerToken: former}
	return proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, req).GetToken()
}

func healthOf(t *testing.T, n *proceduretest.Namespace) string {
	t.Helper()
	i := resolve(t, n).GetInstances()[0]
	return strings.TrimSpace(strings.TrimPrefix(i.GetHealth().String(), "HEALTH_") + " " + i.GetHealthNote())
}

// drained returns a namespace whose instance, on lease 1, an operator has marked as critical.
func drained(t *testing.T, keepPercent uint32) (n *proceduretest.Namespace, token uint64) {
	t.Helper()
	n = proceduretest.New(registry.ID)
	proceduretest.Must[*flotillav1.SetServiceResponse](t, n, &flotillav1.SetServiceRequest{Service: "orders", Settings: &flotillav1.ServiceSettings{KeepPercent: keepPercent}})
	token = register(t, n, "a", 1)
	setHealth(t, n, operator, critical, "drained")
	return n, token
}

func TestOverrideSurvivesOutagesUnlessItIsLifted(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		keepPercent uint32
		expires     bool
		awayMS      uint64
	}{
		"the lease is still there":         {},
		"the instance is removed":          {expires: true, awayMS: dayMS - 1000},
		"the instance is doubtful":         {keepPercent: 50, expires: true},
		"the doubtful instance is removed": {keepPercent: 50, expires: true, awayMS: dayMS / 2},
	} {
		for _, want := range []string{"CRITICAL drained", "PASSING"} {
			n, token := drained(t, c.keepPercent)
			if c.expires {
				n.EndLease(t, 1)
			}
			n.Pass(t, c.awayMS)
			if want == "PASSING" {
				setHealth(t, n, operator, passing, "")
			}
			token = registerAgain(t, n, 2, token)
			require.Equal(t, want, healthOf(t, n), name)
			setHealth(t, n, token, passing, "")
			require.Equal(t, want, healthOf(t, n), name)
		}
	}
}

func TestOverrideHidesTheInstancesOwnReports(t *testing.T) {
	t.Parallel()
	n, token := drained(t, 0)
	version := resolve(t, n).GetVersion()
	setHealth(t, n, token, passing, "fine")
	require.Equal(t, version, resolve(t, n).GetVersion(), "watchers are not woken")
	proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, &flotillav1.RegisterInstanceRequest{Instance: instance("a"), Lease: 1, Token: token})
	require.Equal(t, "CRITICAL drained", healthOf(t, n))

	setHealth(t, n, token, critical, "no database")
	setHealth(t, n, operator, passing, "")
	require.Equal(t, "CRITICAL no database", healthOf(t, n), "lifting does not hide a failing check")
	setHealth(t, n, token, passing, "")
	require.Equal(t, "PASSING", healthOf(t, n))
}

func TestApplicationCanSetItsOwnHealthWithoutAToken(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	starting := instance("a")
	starting.Health = critical
	proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, &flotillav1.RegisterInstanceRequest{Instance: starting, Lease: 1})
	setHealth(t, n, 0, critical, "still starting")
	setHealth(t, n, 0, passing, "")
	require.Equal(t, "PASSING", healthOf(t, n))

	setHealth(t, n, 0, critical, "stopping")
	n.EndLease(t, 1)
	token := register(t, n, "a", 2)
	require.Equal(t, "PASSING", healthOf(t, n), "a restart ends the override")
	n.EndLease(t, 2)
	registerAgain(t, n, 3, token)
	require.Equal(t, "PASSING", healthOf(t, n))
}

func TestOverrideLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	n, _ := drained(t, 0)
	n.EndLease(t, 1)
	require.Len(t, n.Rows, 1)
	n.Pass(t, dayMS+1)
	require.Empty(t, n.Rows)
	_, err := n.Do(t, &flotillav1.SetHealthRequest{Service: "orders", Id: "a"})
	require.ErrorIs(t, err, registry.ErrNoInstance)

	n, token := drained(t, 0)
	proceduretest.Must[*flotillav1.DeregisterInstanceResponse](t, n, &flotillav1.DeregisterInstanceRequest{Service: "orders", Id: "a", Token: token})
	require.Empty(t, n.Rows)
}

func TestNoOverrideBeforeLevel13(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	n.OldLevel = 12
	token := register(t, n, "a", 1)
	setHealth(t, n, operator, critical, "drained")
	setHealth(t, n, token, passing, "")
	require.Equal(t, "PASSING", healthOf(t, n))
}
