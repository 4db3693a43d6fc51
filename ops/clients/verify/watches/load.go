package watches

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	watchers = 10
	writers  = 6
	// A run is meaningful only if it has more than writesMin writes and more than watchesMin watches.
	writesMin, watchesMin = 100, 20
	// Needed is the minimum Count for a meaningful check.
	Needed = writesMin + 1
)

// Config configures a Load.
type Config struct {
	// KV returns a client for a namespace that nothing else uses. It is called separately for each writer, watcher and compactor.
	KV   func() *flotilla.KV
	Seed uint64
	// Padding is the maximum number of bytes added to occasional values. It must be at least 1.
	Padding int
	// Pace is called before each call, and blocks to limit the rate.
	Pace func(context.Context)
}

// A Load runs writers, watchers and a compactor on one namespace.
type Load struct {
	cfg      Config
	full     *fullWatcher
	watchers []*watcher
	writers  []*writer
	// last holds the final state of the keys, and end is the final revision.
	last map[string]*flotilla.KeyValue
	end  uint64
}

// New creates a load. Call Run to start it.
func New(cfg Config) *Load {
	l := &Load{cfg: cfg, full: newFullWatcher(cfg.KV()), last: make(map[string]*flotilla.KeyValue)}
	for i := range watchers {
		l.watchers = append(l.watchers, newWatcher(cfg.KV(), l.full, i, l.chance(100+i)))
	}
	for i := range writers {
		l.writers = append(l.writers, &writer{kv: cfg.KV(), random: l.chance(200 + i), name: i, padding: cfg.Padding})
	}
	return l
}

func (l *Load) chance(number int) *rand.Rand {
	return rand.New(rand.NewPCG(l.cfg.Seed, uint64(number))) //nolint:gosec // not used for security
}

// Run writes until the stop channel is closed, and then waits for the watcher of all keys to catch up. If Run returns an error,
// the history cannot be checked.
func (l *Load) Run(ctx context.Context, stop <-chan struct{}) error {
	began, err := Revision(ctx, l.full.kv)
	if err != nil {
		return err
	}
	l.full.revision, l.full.record.Opts.From = began, began+1

	var following, watching, writing sync.WaitGroup
	followed, stopFollowing := context.WithCancel(ctx)
	watched, stopWatching := context.WithCancel(ctx)
	following.Go(func() { l.full.run(followed) })
	for _, w := range l.watchers {
		watching.Go(func() { w.run(watched, l.cfg.Pace) })
	}
	for _, w := range l.writers {
		writing.Go(func() { w.run(ctx, stop, l.cfg.Pace) })
	}
	kv := l.cfg.KV()
	writing.Go(func() { l.compact(ctx, stop, kv, l.chance(300)) })

	writing.Wait()
	stopWatching()
	watching.Wait()
	err = l.conclude(ctx, kv)
	stopFollowing()
	following.Wait()
	l.full.record.cutAfter(l.end)

	for _, w := range l.watchers {
		err = errors.Join(err, w.err)
	}
	for _, w := range l.writers {
		err = errors.Join(err, w.err)
	}
	return errors.Join(err, l.full.err)
}

// Revision returns the current revision of a namespace. A new namespace is not necessarily at revision 1, because it starts above
// the revisions of all deleted namespaces.
func Revision(ctx context.Context, kv *flotilla.KV) (revision uint64, err error) {
	kv.WatchBatches(ctx, flotilla.AllKeys(), nil)(func(first *flotilla.WatchBatch, failed error) bool {
		if err = failed; err == nil {
			revision = first.Revision
		}
		return false
	})
	return revision, err
}

// conclude makes a final write, waits until the watcher of all keys has received it, and reads all keys at that revision.
func (l *Load) conclude(ctx context.Context, kv *flotilla.KV) error {
	end, err := kv.Put(ctx, "end", nil, nil)
	if err != nil {
		return err
	}
	l.end = end.Revision
	if err := l.full.waitFor(ctx, l.end); err != nil {
		return err
	}
	for found, err := range kv.Range(ctx, flotilla.AllKeys(), &flotilla.RangeOptions{Revision: l.end}) {
		if err != nil {
			return err
		}
		l.last[found.Key] = found
	}
	return nil
}

// cutAfter removes from the record all events that follow the event at the given revision. This is needed because a write of
// unknown outcome may be applied after the final write that conclude makes.
func (r *Record) cutAfter(revision uint64) {
	for i, batch := range r.Batches {
		if at := slices.IndexFunc(batch.Events, func(e *flotilla.Event) bool { return e.KV.ModRevision == revision }); at >= 0 {
			batch.Events, batch.Revision, r.Batches = batch.Events[:at+1], revision, r.Batches[:i+1]
			return
		}
	}
}

// Count returns the number of acknowledged writes. The result is capped just below Needed until enough watches have been recorded
// too, so that the run does not end before then.
func (l *Load) Count() int {
	var writes, watches int64
	for _, w := range l.writers {
		writes += w.acknowledged.Load()
	}
	for _, w := range l.watchers {
		watches += w.recorded.Load()
	}
	if watches <= watchesMin {
		writes = min(writes, Needed-1)
	}
	return int(writes)
}

// Seen returns the watch records and the acknowledged writes. Call it only after Run has returned.
func (l *Load) Seen() (records []*Record, writes []Write) {
	records, writes = []*Record{&l.full.record}, []Write{{Revision: l.end, Puts: map[string]string{"end": ""}}}
	for _, w := range l.watchers {
		records = append(records, w.records...)
	}
	for _, w := range l.writers {
		writes = append(writes, w.writes...)
	}
	return records, writes
}

// Check returns any violations of the watch guarantees.
func (l *Load) Check() error {
	records, writes := l.Seen()
	err := Check(records, writes, l.last, l.full.record.Opts.From, l.end)
	for _, w := range l.watchers {
		err = errors.Join(err, w.wrong)
	}
	return err
}

// String summarizes the number of writes, watches and events.
func (l *Load) String() string {
	records, writes := l.Seen()
	events := 0
	for _, r := range records {
		for _, b := range r.Batches {
			events += len(b.Events)
		}
	}
	return fmt.Sprintf("%d writes, %d watches with %d events", len(writes), len(records), events)
}

// compact periodically compacts the history, but never beyond the revision that the watcher of all keys has reached.
func (l *Load) compact(ctx context.Context, stop <-chan struct{}, kv *flotilla.KV, random *rand.Rand) {
	for {
		l.cfg.Pace(ctx)
		select {
		case <-stop:
			return
		case <-ctx.Done():
			return
		case <-time.After(time.Duration(20+random.IntN(150)) * time.Millisecond):
		}
		seen := l.full.seen()
		if seen < l.full.record.Opts.From+48 {
			continue
		}
		err := kv.Compact(ctx, seen-uint64(random.IntN(50)))
		if err != nil && !errors.As(err, new(*flotilla.CompactedError)) && !explained(err) {
			l.full.fail(err)
			return
		}
	}
}

// moment sleeps for a random duration between from and to. The sleep varies the timing of the test, and does
// not wait for any condition.
func moment(random *rand.Rand, from, to time.Duration) {
	<-time.After(from + time.Duration(random.Int64N(int64(to-from))))
}
