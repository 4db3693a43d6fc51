package determinism

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tests/process"
)

// releasedLevel is the feature level of the last release.
const releasedLevel = 12

func TestReplicasAgree(t *testing.T) {
	t.Parallel()
	duration, err := time.ParseDuration(cmp.Or(os.Getenv("FLOTILLA_DETERMINISM"), "0"))
	require.NoError(t, err, "FLOTILLA_DETERMINISM")
	if duration == 0 && process.Slow() {
		duration = 2 * time.Minute
	}
	for seed, began := process.Seed(t), time.Now(); ; seed++ {
		passed := t.Run(fmt.Sprint("FLOTILLA_SEED=", seed), func(t *testing.T) {
			t.Run("current", func(t *testing.T) { compareReplicas(t, seed, 1, atCurrentLevel) })
			t.Run("released", func(t *testing.T) { compareReplicas(t, seed, 2, atReleasedLevel) })
			t.Run("upgraded", func(t *testing.T) { compareReplicas(t, seed, 3, acrossUpgrade) })
		})
		if !passed || time.Since(began) >= duration {
			return
		}
	}
}

func atCurrentLevel(g *generator) {
	g.upgradeLegacyQueue(machine.Level)
	g.fireRareTimers()
	for _, burst := range bursts {
		g.run(4)
		g.burst(burst, pick(g, undisturbed, pick(g, workflows...)))
	}
	require.Positive(g.t, g.covered["deferred"], "no burst has used up the budget of an entry")
	g.runUntilCovered(append(requiredOperations(), requiredTimers()...))
}

func atReleasedLevel(g *generator) {
	g.raise(releasedLevel)
	g.runKeys(20)
	g.run(22)
	g.burst(pick(g, bursts...), pick(g, workflows...))
}

// acrossUpgrade starts below the level that backfills existing data, and reaches the current level by way of the last release.
func acrossUpgrade(g *generator) {
	g.raise(work.Level - 1)
	g.run(8)
	g.clusterLevel = releasedLevel // the shard lags behind the cluster
	g.run(4)
	// Write values so large that the backfill after the upgrade needs several log entries to process them.
	c := client{generator: g, ns: g.newNamespace()}
	g.steady = true
	for i := range 12 {
		c.call(&flotillav1.PutRequest{Key: fmt.Append(nil, i), Value: make([]byte, 500_000)})
	}
	g.burst(pick(g, bursts...), func(g *generator, _ *namespace) {
		// When the backfill starts, only some replicas have stored the counters of this namespace.
		client{generator: g, ns: g.newNamespace()}.call(&flotillav1.GrantLeaseRequest{Id: 1, Ttl: seconds(60)})
		g.raise(releasedLevel)
		g.expire(&internalv1.ExpireLeases{})
		c.call(&flotillav1.PutRequest{Key: []byte("9")})
	})
	g.drop(c.ns, c.ns.epoch+1, false)
	g.run(6)
	g.raise(machine.Level)
	g.run(6)
}

func compareReplicas(t *testing.T, seed, stream uint64, generate func(*generator)) {
	t.Helper()
	t.Parallel()
	g := newGenerator(t, seed, stream)
	generate(g)
	log := g.finish()
	t.Log(statistics(log))

	t.Run("restarting", func(t *testing.T) {
		n, random := newNode(t), rand.New(rand.NewPCG(seed, 4))
		n.replay(log, func() int {
			switch draw := random.IntN(200); {
			case draw < 2:
				require.NoError(t, n.replica.Sync())
				n.open(n.disk)
			case draw < 150:
				n.restart()
			}
			return 1
		})
	})
	t.Run("restored", func(t *testing.T) {
		// Two nodes take turns: one applies the log, and the other restores its snapshot. Each restore therefore has to replace older
		// rows and already populated caches.
		n, behind, random := newNode(t), newNode(t), rand.New(rand.NewPCG(seed, 5))
		n.watch(g.lastID)
		behind.watch(g.lastID)
		for end := 0; end < len(log); n, behind = behind, n {
			end = min(end+1+random.IntN(200), len(log))
			n.replay(log[:end], func() int { return pick(random, 2, 5, 20, 100) })
			behind.restore(n.snapshot())
		}
	})
}

func statistics(log []entry) string {
	outcomes, commands := map[string]int{}, 0
	for _, e := range log {
		commands += len(e.Results)
		for _, result := range e.Results {
			outcome, _, _ := strings.Cut(strings.TrimPrefix(result, "REASON_"), " ")
			outcomes[outcome]++
		}
	}
	return fmt.Sprintf("%d entries, %d commands, row hash %.8s, outcomes %v", len(log), commands, log[len(log)-1].Rows, outcomes)
}
