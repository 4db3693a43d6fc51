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
	// What is checked says little unless there are more writes and watches than these.
	writesMin, watchesMin = 100, 20
	// Needed is what Count has to reach.
	Needed = writesMin + 1
)

// Config is what a Load needs.
type Config struct {
	// KV gives the keys of a namespace that nobody else uses, to each part of the load anew.
	KV   func() *flotilla.KV
	Seed uint64
	// Padding is by how many bytes some values are longer than others, at most. It is at least 1.
	Padding int
	// Pace is waited for before each call.
	Pace func(context.Context)
}

// A Load is writers, watchers and a compactor.
type Load struct {
	cfg      Config
	full     *fullWatcher
	watchers []*watcher
	writers  []*writer
	// last are the keys in the end, which is at the revision end.
	last map[string]*flotilla.KeyValue
	end  uint64
}

// New makes a load.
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
	return rand.New(rand.NewPCG(l.cfg.Seed, uint64(number))) //nolint:gosec // it chooses calls, and guards nothing
}

// Run writes until stop is closed, and then lets the watches come to the end. There is nothing to check if it fails.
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

// Revision is that of a namespace now. A new one need not be at 1: it is above all that were deleted.
func Revision(ctx context.Context, kv *flotilla.KV) (revision uint64, err error) {
	kv.WatchBatches(ctx, flotilla.AllKeys(), nil)(func(first *flotilla.WatchBatch, failed error) bool {
		if err = failed; err == nil {
			revision = first.Revision
		}
		return false
	})
	return revision, err
}

// conclude writes once more, waits until that was shown, and reads the keys as they were then.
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

// cutAfter drops what followed the event at a revision. A write of unknown outcome may be applied after the last acknowledged one.
func (r *Record) cutAfter(revision uint64) {
	for i, batch := range r.Batches {
		if at := slices.IndexFunc(batch.Events, func(e *flotilla.Event) bool { return e.KV.ModRevision == revision }); at >= 0 {
			batch.Events, batch.Revision, r.Batches = batch.Events[:at+1], revision, r.Batches[:i+1]
			return
		}
	}
}

// Count is how many writes were acknowledged; less than Needed while there were too few watches.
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

// Seen is what the watches showed and the writers were told, once Run has ended.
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

// Check returns what watches must never do.
func (l *Load) Check() error {
	records, writes := l.Seen()
	err := Check(records, writes, l.last, l.full.record.Opts.From, l.end)
	for _, w := range l.watchers {
		err = errors.Join(err, w.wrong)
	}
	return err
}

// String tells what there was.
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

// compact compacts from time to time, up to where the full watcher is.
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

// moment lets a random time pass. Nothing is waited for: the moment is what is
// tested.
func moment(random *rand.Rand, from, to time.Duration) {
	<-time.After(from + time.Duration(random.Int64N(int64(to-from))))
}
