package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/anishathalye/porcupine"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// Settled determines what happened to the writes in a history whose outcome is unknown, and returns the updated history. To do
// so, it reads all changes to the namespace after the given revision, which must be from before the history began.
func Settled(ctx context.Context, kv *flotilla.KV, since uint64, history []porcupine.Operation) ([]porcupine.Operation, error) {
	events, err := journal(ctx, kv, since)
	if err != nil {
		return nil, fmt.Errorf("read the write history: %w", err)
	}
	return settle(history, events)
}

// journal returns every change to a namespace after the given revision, in order.
func journal(ctx context.Context, kv *flotilla.KV, since uint64) ([]*flotilla.Event, error) {
	end, err := kv.Put(ctx, "journal/end", nil, nil)
	if err != nil {
		return nil, err
	}
	var events []*flotilla.Event
	for batch, err := range kv.WatchBatches(ctx, flotilla.AllKeys(), &flotilla.WatchOptions{From: since + 1}) {
		if err != nil {
			return nil, err
		}
		events = append(events, batch.Events...)
		if batch.Revision >= end.Revision {
			return events, nil
		}
	}
	return nil, errors.New("the watch ended before the journal did")
}

// changes indexes the puts and deletions that the function journal has returned, so that their revisions can be looked up.
type changes struct {
	written map[written]uint64 // the revision of each put
	deleted map[string][]uint64
}

// written identifies a put by its key and value. Every write in a workload has a unique value.
type written struct{ key, value string }

// changesOf collects the changes to the key groups that appear in a history.
func changesOf(events []*flotilla.Event, history []porcupine.Operation) (*changes, error) {
	about := make(map[string]bool)
	for _, op := range history {
		about[GroupPrefix(as[Input](op.Input).Group)] = true
	}
	c := &changes{written: make(map[written]uint64), deleted: make(map[string][]uint64)}
	for _, e := range events {
		if group, _, _ := strings.Cut(e.KV.Key, "/"); !about[group+"/"] {
			continue
		}
		if e.Deleted {
			c.deleted[e.KV.Key] = append(c.deleted[e.KV.Key], e.KV.ModRevision)
			continue
		}
		w := written{e.KV.Key, string(e.KV.Value)}
		if before := c.written[w]; before != 0 {
			return nil, violated("%s was written to %s twice, at revisions %d and %d", w.value, w.key, before, e.KV.ModRevision)
		}
		c.written[w] = e.KV.ModRevision
	}
	return c, nil
}

// claim marks the changes that the given write made as accounted for, by removing them from the index.
func (c *changes) claim(in Input, out Output) {
	if in.Kind == Remove {
		if out.Count == 0 {
			return // nothing was deleted, so the revision belongs to another write
		}
		key := KeyName(in.Group, in.Key)
		c.deleted[key] = slices.DeleteFunc(c.deleted[key], func(revision uint64) bool { return revision == out.Revision })
		return
	}
	for _, key := range []int{in.Key, in.Other} {
		w := written{KeyName(in.Group, key), strconv.Itoa(in.Value)}
		if c.written[w] == out.Revision {
			delete(c.written, w)
		}
	}
}

// unclaimed returns a violation if any change is left that no write in the history accounts for. Such a change means that a write
// was applied although it was reported as rejected.
func (c *changes) unclaimed() error {
	for w, revision := range c.written {
		return violated("revision %d wrote %s to %s, which contradicts the response to the client", revision, w.value, w.key)
	}
	for key, revisions := range c.deleted {
		if len(revisions) > 0 {
			return violated("revision %d deleted %s, which contradicts the response to the client", revisions[0], key)
		}
	}
	return nil
}

// settle replaces each write of unknown outcome by its real outcome, which it finds in the namespace's events. Each unresolved
// write would double the checker's work, because it could take effect at any time after its call. With many such writes, the
// check would not finish in time on a slow machine. Resolving the writes does not weaken the check, because the checker must
// still find a valid position for each write among the observed results.
func settle(history []porcupine.Operation, events []*flotilla.Event) ([]porcupine.Operation, error) {
	found, err := changesOf(events, history)
	if err != nil {
		return nil, err
	}

	var settled, lost []porcupine.Operation
	told := make(map[int][]write)
	for _, op := range history {
		in, out := as[Input](op.Input), as[Output](op.Output)
		if out.Unknown {
			lost = append(lost, op)
			continue
		}
		settled = append(settled, op)
		if !in.Kind.Writes() || out.Revision == 0 {
			continue
		}
		told[in.Group] = append(told[in.Group], write{out.Revision, op.Call, op.Return})
		found.claim(in, out)
	}

	// Deletions of the same key with unknown outcomes can be told apart only by their call times. Sort by call time, so that they
	// are matched to the recorded deletions in that order.
	slices.SortFunc(lost, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	for _, op := range lost {
		in := as[Input](op.Input)
		key := KeyName(in.Group, in.Key)
		out := Output{Revision: found.written[written{key, strconv.Itoa(in.Value)}], Done: true}
		if in.Kind == Remove {
			out = Output{Count: 1}
			if left := found.deleted[key]; len(left) > 0 {
				out.Revision = left[0]
			}
		}
		if out.Revision == 0 {
			continue // the journal has no matching change, so the write was not applied
		}
		found.claim(in, out)
		op.Output = out
		op.Call, op.Return = between(op.Call, out.Revision, told[in.Group])
		settled = append(settled, op)
	}
	return settled, found.unclaimed()
}

// write is an acknowledged write.
type write struct {
	revision       uint64
	call, answered int64
}

// between narrows the time span in which the write with the given revision was applied. That was after every write with a lower
// revision started, and before any write with a higher revision returned.
func between(call int64, revision uint64, told []write) (from, to int64) {
	from, to = call, Never
	for _, w := range told {
		switch {
		case w.revision < revision:
			from = max(from, w.call)
		case w.revision > revision && w.answered > call:
			to = min(to, w.answered)
		}
	}
	return from, max(from, to)
}
