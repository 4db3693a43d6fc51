package top

import (
	"hash/maphash"
	"slices"

	"github.com/flotillakv/flotilla/tenancy"
)

// nameBytesMax is the length at which names are truncated.
const nameBytesMax = 128

// A label identifies a row. Its size is fixed, so replacing a row allocates nothing.
type label struct {
	// text is the namespace, followed by the name.
	text              [tenancy.NameBytesMax + nameBytesMax]byte
	namespaceEnd, end uint8
	prefix            bool
}

// reset starts a label with a valid or empty namespace.
func (l *label) reset(namespace string) *label {
	l.namespaceEnd = uint8(copy(l.text[:tenancy.NameBytesMax], namespace))
	l.end, l.prefix = l.namespaceEnd, false
	return l
}

// extend appends to the label's name.
func extend[T string | []byte](l *label, name T) *label {
	copied := copy(l.text[l.end:l.namespaceEnd+nameBytesMax], name)
	l.end += uint8(copied)
	l.prefix = l.prefix || copied < len(name)
	return l
}

func (l *label) hash(seed maphash.Seed) uint64 {
	hash := maphash.Bytes(seed, l.text[:l.end]) + uint64(l.namespaceEnd)
	if l.prefix {
		return ^hash
	}
	return hash
}

type row struct {
	counters
	label label
}

// A table finds the most frequent labels with the Space-Saving algorithm (Metwally, Agrawal and El Abbadi, 2005). A new label
// replaces the row with the lowest priority, and inherits that priority. A label with more than 1/rowsMax of the load therefore
// stays. Counters are not inherited, so a row never shows the traffic of another label.
type table struct {
	rowsMax    int
	seed       maphash.Seed
	second     int32 // of the last decay
	hashes     []uint64
	priorities []float32
	rows       []*row
}

// decay is the share of a priority that remains after each second, so that past traffic cannot occupy the table.
const decay = 0.8

func newTable(rowsMax int) table { return table{rowsMax: rowsMax, seed: maphash.MakeSeed()} }

func (t *table) add(l *label, s *sample) {
	for t.second = max(t.second, s.second-windowSeconds); t.second < s.second; t.second++ {
		for i := range t.priorities {
			t.priorities[i] *= decay
		}
	}
	hash := l.hash(t.seed)
	i := slices.Index(t.hashes, hash)
	if i < 0 {
		i = t.vacate()
		t.hashes[i], *t.rows[i] = hash, row{counters{second: s.second}, *l}
	}
	t.priorities[i] += s.weight + s.work/workPerRequest
	t.rows[i].add(s)
}

// vacate returns the index for a new label.
func (t *table) vacate() (lowest int) {
	if len(t.rows) < t.rowsMax {
		t.hashes, t.priorities, t.rows = append(t.hashes, 0), append(t.priorities, 0), append(t.rows, new(row))
		return len(t.rows) - 1
	}
	least := t.priorities[0]
	for i, priority := range t.priorities {
		if priority < least {
			lowest, least = i, priority
		}
	}
	return lowest
}
