package kubernetes

import (
	"os/exec"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// releasedChart unpacks the chart of release 0.2.0.
func releasedChart(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	output, err := exec.Command("sh", "-c", `git -C ../.. archive d332e564:ops/deploy/helm/flotilla | tar -x -C "$1"`, "sh", dir).CombinedOutput()
	require.NoError(t, err, "%s", output)
	return dir
}

func TestUpgradeStopsOnePodAtATimeByDefault(t *testing.T) {
	t.Parallel()
	m := startMachines(t, "a", "b", "c")
	require.NoError(t, m.do(m.installFrom(t, releasedChart(t), "extraArgs: [--data-shards=1]")))
	c := newCaller(m)
	c.whole(3)
	down := func(name string) {
		m.unschedulable = name
		m.delete(syscall.SIGTERM, name)
		until(t, "the other pods are ready", m.probe)
	}
	up := func() {
		m.unschedulable = ""
		m.settle()
	}

	t.Log("the upgrade from the released chart waits for a pod that is down")
	down("flotilla-0")
	const rejected = "would restart flotilla-2 although other pods are not ready (flotilla-0)"
	require.ErrorContains(t, m.upgradeReusingValues(t, "image: {tag: next}")(), rejected)
	up()
	require.NoError(t, m.do(m.upgradeReusingValues(t, "image: {tag: next}")))

	t.Log("the last pod is replaced first, so it may be down")
	down("flotilla-2")
	require.NoError(t, m.upgradeReusingValues(t, "image: {tag: fixed}")())
	require.False(t, m.reconcile())
	require.Len(t, m.pods, 2)
	up()

	t.Log("an upgrade that restarts nothing is allowed, and another one needs the override")
	down("flotilla-0")
	require.NoError(t, m.upgradeReusingValues(t, "service: {annotations: {a: b}}")())
	require.ErrorContains(t, m.upgradeReusingValues(t, "logLevel: debug")(), rejected)
	require.NoError(t, m.upgradeReusingValues(t, "logLevel: debug\nupgradeWithPodsDown: true")())
	require.False(t, m.reconcile())
	require.Len(t, m.pods, 1, "Kubernetes stops a second pod")
	up()
	c.whole(3)
}
