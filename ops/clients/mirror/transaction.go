package mirror

import (
	"context"
	"fmt"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// transaction collects changes, so that they can be written to the destination in a single transaction.
type transaction struct {
	*Mirror
	changes []*flotilla.Event
	keys    map[string]bool
	bytes   int
	// applied, if it is not nil, points to the revision that the destination has reached. upTo is the last source revision
	// whose changes have all been added to the transaction. A successful flush stores upTo in *applied.
	applied *uint64
	upTo    uint64
}

// take writes the events of one or more revisions. The events of a revision are written in the same transaction, unless they
// exceed the transaction limits.
func (t *transaction) take(ctx context.Context, events []*flotilla.Event) error {
	for len(events) > 0 {
		n, revision := 1, events[0].KV.ModRevision
		for n < len(events) && events[n].KV.ModRevision == revision {
			n++
		}
		if err := t.takeRevision(ctx, lastOfEach(events[:n])); err != nil {
			return err
		}
		events = events[n:]
	}
	return t.flush(ctx)
}

// lastOfEach keeps only the last event for each key.
func lastOfEach(events []*flotilla.Event) []*flotilla.Event {
	if len(events) == 1 {
		return events
	}
	last := make(map[string]int, len(events))
	for i, e := range events {
		last[e.KV.Key] = i
	}
	kept := make([]*flotilla.Event, 0, len(last))
	for i, e := range events {
		if last[e.KV.Key] == i {
			kept = append(kept, e)
		}
	}
	return kept
}

func (t *transaction) takeRevision(ctx context.Context, events []*flotilla.Event) error {
	bytes, again := 0, false
	for _, e := range events {
		bytes += len(e.KV.Key) + len(e.KV.Value)
		again = again || t.keys[e.KV.Key]
	}
	if again || len(t.changes)+len(events) > changesMax || t.bytes+bytes > bytesMax {
		if err := t.flush(ctx); err != nil {
			return err
		}
	}
	for _, e := range events {
		if err := t.add(ctx, e); err != nil {
			return err
		}
	}
	t.upTo = events[len(events)-1].KV.ModRevision
	return nil
}

// add adds a change to the transaction, which must not contain the key yet. If the transaction is full, add flushes it first.
func (t *transaction) add(ctx context.Context, change *flotilla.Event) error {
	bytes := len(change.KV.Key) + len(change.KV.Value)
	if len(t.changes) == changesMax || len(t.changes) > 0 && t.bytes+bytes > bytesMax {
		if err := t.flush(ctx); err != nil {
			return err
		}
	}
	if !change.Deleted {
		id, err := t.lease(ctx, change.KV.Lease)
		if err != nil {
			return err
		}
		written := *change.KV
		written.Lease = id
		change = &flotilla.Event{KV: &written}
	}
	if t.keys == nil {
		t.keys = make(map[string]bool)
	}
	t.keys[change.KV.Key] = true
	t.changes, t.bytes = append(t.changes, change), t.bytes+bytes
	return nil
}

func (t *transaction) flush(ctx context.Context) error {
	if len(t.changes) == 0 {
		return nil
	}
	err := t.checkLeases(t.To.Write(ctx, t.changes))
	if err != nil && !passes(err) {
		err = fmt.Errorf("write the keys %s: %w", named(t.changes), err)
	}
	t.changes, t.bytes = t.changes[:0], 0
	clear(t.keys)
	if err == nil && t.applied != nil && t.upTo > 0 {
		*t.applied = t.upTo
	}
	return err
}

// named describes the keys of a failed write for an error message, to help the user find the offending key.
func named(changes []*flotilla.Event) string {
	const bytesMax = 60
	first, last := changes[0].KV.Key, changes[len(changes)-1].KV.Key
	if len(changes) == 1 {
		return fmt.Sprintf("%.*q", bytesMax, first)
	}
	return fmt.Sprintf("from %.*q to %.*q", bytesMax, first, bytesMax, last)
}
