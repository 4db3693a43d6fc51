//go:build linux

package applications

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

const (
	// setupTimeout bounds slow steps, such as starting a database.
	setupTimeout = 2 * time.Minute
	// changeTimeout bounds the time until an application applies a change.
	changeTimeout = 20 * time.Second
	pollInterval  = 200 * time.Millisecond
)

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

func TestApplications(t *testing.T) {
	if os.Getenv("FLOTILLA_APPLICATIONS") == "" {
		t.Skip("FLOTILLA_APPLICATIONS is not set: run `make test-applications`")
	}
	d := deploy(t)
	for _, phase := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"held upgrade", d.holdUpgrade},
		{"upgrade rollback", d.rollBack},
		{"final upgrade", d.finalizeUpgrade},
		{"leader kill", d.killLeader},
		{"namespace move", d.moveNamespace},
		{"backup", d.backUp},
		{"password rotation", d.rotatePasswords},
		{"certificate rotation", d.rotateCertificates},
		{"byte limit", d.exceedByteLimit},
		{"database failover", d.killPrimaries},
	} {
		if !t.Run(phase.name, phase.run) {
			return // later phases need healthy applications
		}
	}
}

// A deployment is a cluster with one tenant's applications.
type deployment struct {
	cluster                   *cluster
	observer                  *observer
	passwordDB, certificateDB *database
	traefik                   *traefik
	coreDNS                   *coreDNS
	changes                   int
}

func deploy(t *testing.T) *deployment {
	t.Helper()
	t.Log("starting three nodes of the last release")
	c := startCluster(t)
	t.Log("starting two Patroni clusters, Traefik and CoreDNS")
	d := &deployment{
		cluster:       c,
		observer:      startObserver(t, c),
		passwordDB:    startDatabase(t, c, "password"),
		certificateDB: startDatabase(t, c, "certificate"),
		traefik:       startTraefik(t, c),
		coreDNS:       startCoreDNS(t, c),
	}
	d.requireStable(t)
	return d
}

func (d *deployment) databases() []*database { return []*database{d.passwordDB, d.certificateDB} }

// requireStable checks that every application applies a new change, and that no event or lease has been lost so far.
func (d *deployment) requireStable(t *testing.T) {
	t.Helper()
	d.changes++
	for _, db := range d.databases() {
		db.change(t, d.changes)
	}
	d.traefik.requireNewRoute(t, d.changes)
	d.coreDNS.requireNewRecord(t, d.changes)
	for _, db := range d.databases() {
		db.requireStable(t, d.changes)
	}
	d.observer.requireNoLoss(t)
}

// await retries the given function until it succeeds. Unlike require.Eventually, it reports the last error, and lets that function fail
// the test.
func await(t *testing.T, timeout time.Duration, what string, try func() error) {
	t.Helper()
	deadline := time.Now().Add(timeout)
	for err := try(); err != nil; err = try() {
		require.True(t, time.Now().Before(deadline), "waited %s for %s: %v", timeout, what, err)
		<-time.After(pollInterval)
	}
}
