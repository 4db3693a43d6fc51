package hostile

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"
)

// most stands for the highest size or count that a request allows.
const most = math.MaxInt32

// A tactic is one way to run a script: with which sizes, by how many players, and under how many observers.
type tactic struct {
	*tenant
	script script
	seed   uint64
	// repeats says how often a player sends each step of the script before the next.
	repeats []int

	// Each request reduces these to its own limits.
	keyBytes, valueBytes, count int
	// delay is the length of TTLs, delays and timeouts. If aligned is set, timers are due at the same instants.
	delay   time.Duration
	aligned bool
	// With fresh, each request uses new keys or IDs. With shared, all players use the same lock, queue or other name.
	fresh, shared bool
	// unread makes the players and watches ignore their responses.
	unread bool

	players, connections, namespaces int
	watches, waits                   int
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func drawTactic(random *rand.Rand, h *tenant) *tactic {
	t := &tactic{
		tenant: h, script: pick(random, scripts...), seed: random.Uint64(),
		keyBytes: pick(random, 16, 16, 256, most), valueBytes: pick(random, 0, 0, 100, 60<<10, most), count: pick(random, 1, 100, most, most),
		delay: pick(random, time.Second, 3*time.Second, time.Hour), aligned: pick(random, false, true),
		fresh: pick(random, false, true, true), shared: pick(random, false, true), unread: random.IntN(8) == 0,
		players: pick(random, 1, 8, 64, 512), connections: pick(random, 1, 8, h.limits.ConnectionsMax/4),
		namespaces: pick(random, 1, 1, 4, len(h.namespaces)),
	}
	if t.script.wait != nil {
		t.waits = pick(random, 0, 100, h.limits.WatchesMax, 5*h.limits.WatchesMax)
	} else {
		t.watches = pick(random, 0, 100, h.limits.WatchesMax)
	}
	for range t.script.steps {
		t.repeats = append(t.repeats, pick(random, 0, 1, 1, 1, 10, 300))
	}
	// The first steps create what the others need.
	for i := range t.script.required {
		t.repeats[i] = max(t.repeats[i], 1)
	}
	return t
}

func (t *tactic) String() string {
	return fmt.Sprintf("%s: %d players on %d connections in %d namespaces, %d watches, %d waits; keys %d, values %d, count %d, delay %s, "+
		"aligned %t, fresh %t, shared %t, unread %t, repeats %v", t.script.name, t.players, t.connections, t.namespaces, t.watches, t.waits,
		t.keyBytes, t.valueBytes, t.count, t.delay, t.aligned, t.fresh, t.shared, t.unread, t.repeats)
}

// play runs the players and observers until ctx ends.
func (t *tactic) play(ctx context.Context) {
	connections := make([]*http.Client, t.connections)
	windowBytes := 0
	if t.unread {
		windowBytes = 1 << 10
	}
	for i := range connections {
		connections[i] = newConnection(windowBytes)
		defer connections[i].CloseIdleConnections()
	}
	var running sync.WaitGroup
	defer running.Wait()
	for i := range t.players {
		running.Go(func() { t.newPlayer(i, connections[i%len(connections)]).play(ctx) })
	}
	streams := min(len(connections), t.limits.WatchStreamsMax)
	for i := range streams {
		observer := t.newPlayer(i, connections[i])
		if share := (t.watches + i) / streams; share > 0 {
			running.Go(func() { observer.watch(ctx, share) })
		}
		if share := (t.waits + i) / streams; share > 0 {
			running.Go(func() { observer.await(ctx, share) })
		}
	}
}
