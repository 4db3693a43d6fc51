package watch

import (
	"errors"
	"fmt"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// scanKey is like scan, for a watch of one key. It reads the key's versions instead of the namespace's events, which is
// equivalent from the compact revision on. Versions do not record their position within a revision, so the events get position 0.
// That is enough to resume, because the watch has at most one event per revision and shares none of these with other watches.
func (w *watcher) scanKey(r mvcc.Reader, p *page, from, to mvcc.Revision) (err error) {
	it := r.KeyHistory(w.start, from)
	defer func() { err = errors.Join(err, it.Close()) }()

	p.next, p.done = position{revision: max(from, to+1)}, true
	for seen := 0; it.Next() && it.Revision() <= to; seen++ {
		at := position{revision: it.Revision()}
		if p.bytes >= answerBytesMax || seen >= pageEventsMax {
			p.next, p.done = at, false
			return nil
		}
		stored, err := it.Value()
		if err != nil {
			return fmt.Errorf("read the history of a key: %w", err)
		}
		e, err := copyEvent(at, w.start, stored)
		if err != nil {
			return err
		}
		if w.wants(e) {
			p.events = append(p.events, e)
			p.bytes += e.size()
		}
	}
	return nil
}
