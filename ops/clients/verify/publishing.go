package verify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// versionsKept is the minimum number of recent versions that a document's history retains. See docs/use/config.md.
const versionsKept = 1000

// publishedDocuments returns the names of two documents that are always published in one transaction, with the same body.
func publishedDocuments() []string { return []string{"one", "other"} }

// publishing checks configuration documents. Publishers update them with compare-and-swap on the version, while
// watchers observe them.
type publishing struct {
	*workerPool
	saw publishHistory
}

// publishHistory records what was published and observed.
type publishHistory struct {
	// acknowledged holds the body of each successful publish, by version.
	acknowledged map[uint64]string
	// twice is a version number that was returned to two publishers, or 0.
	twice uint64
	// kept holds the bodies in the stored document history at the end of the run, by version.
	kept map[uint64]string
	// seen holds the sequence of states that each watcher saw. A state has the version and body of both documents.
	seen [][][2]string
}

// StartConfig starts workers that publish and watch configuration documents.
func StartConfig(ctx context.Context, s Stage) *Part {
	p := &publishing{workerPool: s.workerPool()}
	p.saw.acknowledged, p.saw.seen = make(map[uint64]string), make([][][2]string, len(p.spaces))
	return p.start(ctx, &Part{
		Name: "configuration", needed: 4, unit: "versions", run: p.run, check: plainly(p.saw.check),
		count:   func() int { return len(p.saw.acknowledged) },
		stuck:   func() string { return "some watchers have not seen the last version" },
		summary: func() string { return fmt.Sprintf("%d versions published", len(p.saw.acknowledged)) },
		record: func(w io.Writer) {
			fmt.Fprintf(w, "# acknowledged versions, and stored versions\n%v\n%v\n", p.saw.acknowledged, p.saw.kept)
			list(w, "what each watcher saw", p.saw.seen)
		},
	})
}

// run publishes documents until the part is stopped, and watches them until every watcher has seen the last version.
func (p *publishing) run(ctx context.Context) {
	var publishers, watchers sync.WaitGroup
	watched, stop := context.WithCancel(ctx)
	for i, space := range p.spaces {
		watchers.Go(func() { p.watch(watched, space.Configs, i) })
		publishers.Go(func() { p.publish(ctx, space, i) })
	}
	publishers.Wait()
	p.settle(ctx)
	stop()
	watchers.Wait()
}

func (p *publishing) watch(ctx context.Context, configs *flotilla.Configs, watcher int) {
	for served, err := range configs.Observe(ctx, publishedDocuments(), nil) {
		if err != nil {
			if ctx.Err() == nil {
				p.fail(fmt.Errorf("watch the documents: %w", err))
			}
			return
		}
		var state [2]string
		for i, name := range publishedDocuments() {
			if version := served[name]; version != nil {
				state[i] = fmt.Sprintf("%d %s", version.Version, version.Body)
			}
		}
		p.mu.Lock()
		p.saw.seen[watcher] = append(p.saw.seen[watcher], state)
		p.mu.Unlock()
	}
}

func (p *publishing) publish(ctx context.Context, space *flotilla.Namespace, publisher int) {
	random := p.newRand(300 + publisher)
	for n := 0; p.proceed(ctx, 2); n++ {
		pacing.Sleep(ctx, time.Duration(random.IntN(400))*time.Millisecond)
		_, info, err := space.Configs.Get(ctx, publishedDocuments()[0], 0)
		if err != nil && !errors.Is(err, flotilla.ErrConfigNotFound) {
			continue
		}

		body := []byte(fmt.Sprintf("%d%07d", publisher+1, n))
		txn := flotilla.Txn{}
		for _, name := range publishedDocuments() {
			txn.Then = append(txn.Then, flotilla.OpPublish(name, body, &flotilla.PublishOptions{Expected: &info.Newest}))
		}
		switch result, err := space.KV.Txn(ctx, txn); {
		case err == nil:
			p.mu.Lock()
			version := result.Results[0].Published
			if p.saw.acknowledged[version] != "" {
				p.saw.twice = version
			}
			p.saw.acknowledged[version] = string(body)
			p.mu.Unlock()
		case !errors.Is(err, flotilla.ErrVersionMismatch) && !isTransient(err):
			p.fail(fmt.Errorf("publish the documents: %w", err))
			return
		}
	}
}

// settle reads the stored versions, and waits until every watcher has seen the newest. It requires healthy nodes.
func (p *publishing) settle(ctx context.Context) {
	p.saw.kept = make(map[uint64]string)
	configs, newest := p.spaces[0].Configs, ""
	for info, err := range configs.History(ctx, publishedDocuments()[0]) {
		if err != nil {
			p.fail(err)
			return
		}
		version, _, err := configs.Get(ctx, publishedDocuments()[0], info.Version)
		if err != nil {
			p.fail(err)
			return
		}
		if p.saw.kept[info.Version] = string(version.Body); newest == "" {
			newest = fmt.Sprintf("%d %s", version.Version, version.Body)
		}
	}

	for ctx.Err() == nil {
		p.mu.Lock()
		left := len(p.saw.seen)
		for _, states := range p.saw.seen {
			if last := len(states) - 1; last >= 0 && states[last][0] == newest {
				left--
			}
		}
		failed := p.err
		p.mu.Unlock()
		if left == 0 || failed != nil {
			return
		}
		pacing.Sleep(ctx, 10*time.Millisecond)
	}
	p.fail(fmt.Errorf("a watcher never saw the last version, %s", newest))
}

// check returns an error if a version was assigned twice or lost, or if a watcher saw a partial transaction or
// went back to an older version.
func (h *publishHistory) check() error {
	if h.twice != 0 {
		return fmt.Errorf("version %d was published twice", h.twice)
	}

	newest := uint64(0)
	for version := range h.acknowledged {
		newest = max(newest, version)
	}
	for version, body := range h.acknowledged {
		if newest-version < versionsKept && h.kept[version] != body {
			return fmt.Errorf("version %d was published as %s, but is stored as %q", version, body, h.kept[version])
		}
	}

	for watcher, states := range h.seen {
		last := 0
		for _, state := range states {
			if state[0] != state[1] {
				return fmt.Errorf("watcher %d saw %q together with %q", watcher, state[0], state[1])
			}
			version := 0
			_, _ = fmt.Sscan(state[0], &version) // the state is empty before the first publish
			if version < last {
				return fmt.Errorf("watcher %d saw version %d after %d", watcher, version, last)
			}
			last = version
		}
	}
	return nil
}
