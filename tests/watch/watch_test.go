package watch

import (
	"context"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/verify/watches"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

// TestWatchesShowWhatHappened has writers, watchers and a compactor at a node
// that is killed or stopped again and again, and then checks all that was shown.
func TestWatchesShowWhatHappened(t *testing.T) {
	t.Parallel()
	rounds, spread := 4, 400*time.Millisecond
	if process.Slow() {
		rounds, spread = 60, 2*time.Second
	}
	seed := process.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	node := process.Dev(t)
	load := watches.New(watches.Config{
		KV:   func() *flotilla.KV { return node.Client(t).Namespace(node.Info.Namespace).KV },
		Seed: seed, Padding: 200 << 10, Pace: func(context.Context) {},
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stop, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- load.Run(ctx, stop) }()
	for round := range rounds {
		moment(random, 300*time.Millisecond, 300*time.Millisecond+spread)
		if round%3 == 2 {
			node.Stop(t)
		} else {
			node.Kill(t)
		}
		node.Start(t)
	}
	moment(random, 300*time.Millisecond, 300*time.Millisecond+spread)
	require.Eventually(t, func() bool { return load.Count() >= watches.Needed }, time.Minute, 20*time.Millisecond, "there is too little to check")
	close(stop)
	defer time.AfterFunc(time.Minute, cancel).Stop()
	require.NoError(t, <-ended)
	t.Log(load)
	require.NoError(t, load.Check())
}

// moment lets a random time pass. Nothing is waited for: the moment is what is
// tested.
func moment(random *rand.Rand, from, to time.Duration) {
	<-time.After(from + time.Duration(random.Int64N(int64(to-from))))
}
