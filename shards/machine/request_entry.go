package machine

import (
	"cmp"
	"slices"
)

// keptEntry describes the row that holds the stored responses of one log entry.
type keptEntry struct {
	index uint64
	// atMS is when the responses were stored, in milliseconds. It is a reading of the shard clock if byClock is set. Otherwise
	// it is wall clock time, which is used below feature level 4.
	atMS    uint64
	byClock bool
	// stored is the size in bytes of all responses in the row, and kept is the size of those that have not been evicted. Both are
	// estimated with answerBytes. Invariant: 0 < kept <= stored.
	stored, kept int
	// responseLists holds the list of each namespace that had responses in this entry. Some of the lists may have evicted those
	// responses since.
	responseLists []*responseList
}

// outlived reports whether the entry's stored responses have expired.
func (e *keptEntry) outlived(now moment) bool {
	if e.byClock {
		return e.atMS+answerKeptMS < now.clockMS
	}
	return e.atMS+answerKeptMS < now.timeMS
}

// keptEntries lists the log entries that have stored responses, oldest first.
type keptEntries struct {
	all  []keptEntry // includes removed entries, whose kept is 0
	head int         // all entries before this index are removed
	gone int         // the number of removed entries that are still in the slice, including those before head
	// stored and kept are the sums of the fields with the same names in all entries.
	stored, kept int
}

// push adds the newest entry.
func (k *keptEntries) push(e keptEntry) {
	// Growing copies the slice too. Without this, a steady load would grow it to more than twice the size of its live entries.
	if len(k.all) == cap(k.all) && k.gone*4 >= len(k.all) {
		k.compact()
	}
	k.all = append(k.all, e)
	k.stored, k.kept = k.stored+e.stored, k.kept+e.kept
}

// find returns the entry with the given log index, which must be in the list. The pointer is valid until the next push or remove.
func (k *keptEntries) find(index uint64) *keptEntry {
	i, _ := slices.BinarySearchFunc(k.all[k.head:], index, func(e keptEntry, index uint64) int {
		return cmp.Compare(e.index, index)
	})
	return &k.all[k.head+i]
}

// oldest returns the first entry, or nil. It is valid until the next push or remove.
func (k *keptEntries) oldest() *keptEntry {
	for k.head < len(k.all) {
		if e := &k.all[k.head]; e.kept > 0 {
			return e
		}
		k.head++
	}
	return nil
}

// forget records that responses with the given total size were evicted from an entry. It reports whether the entry's row should
// be rewritten without its evicted responses. That is the case if most stored bytes are evicted, both in the whole shard and in
// this row.
func (k *keptEntries) forget(e *keptEntry, bytes int) (cut bool) {
	e.kept -= bytes
	k.kept -= bytes
	return k.stored > storedSlack*k.kept && e.stored > rowSlack*e.kept
}

// cut records that an entry's row was rewritten without its evicted responses.
func (k *keptEntries) cut(e *keptEntry) {
	k.stored -= e.stored - e.kept
	e.stored = e.kept
}

// Evicted responses stay on disk until their row is rewritten or deleted. A row is rewritten if the shard stores more than
// storedSlack times the size of its live responses, and the row stores more than rowSlack times the size of its own. If the
// namespaces write at similar rates, most rows are deleted before they need a rewrite.
const (
	storedSlack = 2
	rowSlack    = 4
)

// entriesGoneMin is the number of removed entries from which keptEntries.all is compacted. The removed entries must also make
// up at least half of that slice.
const entriesGoneMin = 1024

func (k *keptEntries) remove(e *keptEntry) {
	k.stored, k.kept = k.stored-e.stored, k.kept-e.kept
	*e = keptEntry{index: e.index}
	k.gone++
	if k.gone >= entriesGoneMin && k.gone*2 >= len(k.all) {
		k.compact()
	}
}

// compact drops the removed entries from the slice.
func (k *keptEntries) compact() {
	k.all = slices.DeleteFunc(k.all, func(e keptEntry) bool { return e.kept == 0 })
	k.head, k.gone = 0, 0
}
