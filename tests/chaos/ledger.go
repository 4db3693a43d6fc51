package chaos

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// outcome is the result of a write, as the writer saw it.
type outcome int

const (
	acknowledged outcome = iota
	refused              // definitely not applied
	unknown
)

// entry is one write of a unique key.
type entry struct {
	value    string
	outcome  outcome
	revision uint64 // set only for an acknowledged write
}

// ledger records the responses that the writers received. After a crash, the stored data must match it.
type ledger struct {
	mu sync.Mutex
	// unique records the writes to unique keys, with one entry per write.
	unique map[string]entry
	// counted has the number of increments of each counter, indexed by outcome.
	counted map[string][3]int
	// listed has the items appended to each list, by outcome.
	listed map[string][3][]string
	// revision is the highest revision in any response.
	revision uint64
	// firstBegun is the first put to be acknowledged among those that started after mark.
	mark       time.Time
	firstBegun timed
}

// timed holds the start and response times of a write.
type timed struct{ begun, answered time.Time }

func newLedger() *ledger {
	return &ledger{
		unique: make(map[string]entry), counted: make(map[string][3]int), listed: make(map[string][3][]string),
	}
}

func (l *ledger) put(key string, e entry, begun time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.outcome == acknowledged && begun.After(l.mark) && l.firstBegun.answered.IsZero() {
		l.firstBegun = timed{begun, time.Now()}
	}
	l.unique[key] = e
	l.revision = max(l.revision, e.revision)
}

func (l *ledger) add(counter string, o outcome, revision uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	counts := l.counted[counter]
	counts[o]++
	l.counted[counter] = counts
	l.revision = max(l.revision, revision)
}

func (l *ledger) append(list, item string, o outcome, revision uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	items := l.listed[list]
	items[o] = append(slices.Clip(items[o]), item)
	l.listed[list] = items
	l.revision = max(l.revision, revision)
}

// outcomes formats the number of writes per outcome, for the log.
func (l *ledger) outcomes() string {
	var n [3]int
	for _, e := range l.unique {
		n[e.outcome]++
	}
	for _, counts := range l.counted {
		for o, count := range counts {
			n[o] += count
		}
	}
	for _, items := range l.listed {
		for o := range items {
			n[o] += len(items[o])
		}
	}
	return fmt.Sprintf("%d acknowledged, %d refused, %d unknown", n[acknowledged], n[refused], n[unknown])
}
