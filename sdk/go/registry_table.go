package flotilla

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// An instanceTable stores the instances of a watched service, from which a whole list is built after each change. It has no pointer per
// instance. It is therefore a quarter of the size of that list, and costs nothing in the garbage collections that the lists cause.
type instanceTable struct {
	// rows is sorted by ID.
	rows []instanceRow
	// text has the IDs and addresses. It is only appended to, because the lists point into it.
	text strings.Builder
	// templates has the fields that instances tend to have in common, and templateOf the latest index in it for each key.
	templates  []Instance
	templateOf map[templateKey]int32
	// unused counts the rows that were removed or replaced since the last fill. Their text and templates remain.
	unused int
}

type instanceRow struct {
	// The ID is text[id:address], and the address is text[address:end].
	id, address, end    int32
	template            int32
	port, sinceNanos    int32
	sinceSeconds, lease int64
}

// A templateKey has the comparable fields of a template.
type templateKey struct {
	service, zone, version, healthNote string
	weight                             int
	health                             Health
	doubtful                           bool
}

// fill replaces the content with instances that are sorted by ID.
func (t *instanceTable) fill(instances []Instance) {
	*t = instanceTable{rows: make([]instanceRow, len(instances))}
	for n, i := range instances {
		t.rows[n] = t.rowOf(i)
	}
}

// put adds or replaces an instance.
func (t *instanceTable) put(i Instance) {
	if at, found := t.find(i.ID); found {
		t.rows[at] = t.rowOf(i)
		t.countUnused()
	} else {
		t.rows = slices.Insert(t.rows, at, t.rowOf(i))
	}
}

// remove removes an instance, if it exists.
func (t *instanceTable) remove(id string) {
	if at, found := t.find(id); found {
		t.rows = slices.Delete(t.rows, at, at+1)
		t.countUnused()
	}
}

// countUnused rebuilds the table once more rows have gone than it has.
func (t *instanceTable) countUnused() {
	if t.unused++; t.unused > len(t.rows) {
		t.fill(t.list())
	}
}

func (t *instanceTable) find(id string) (at int, found bool) {
	text := t.text.String()
	return slices.BinarySearchFunc(t.rows, id, func(r instanceRow, id string) int { return strings.Compare(text[r.id:r.address], id) })
}

func (t *instanceTable) rowOf(i Instance) instanceRow {
	row := instanceRow{
		id: int32(t.text.Len()), address: t.write(i.ID), end: t.write(i.Address),
		port: int32(i.Port), sinceNanos: int32(i.Since.Nanosecond()), sinceSeconds: i.Since.Unix(), lease: i.Lease,
	}
	key := templateKey{i.Service, i.Zone, i.Version, i.HealthNote, i.Weight, i.Health, i.Doubtful}
	var ok bool
	if row.template, ok = t.templateOf[key]; ok && maps.Equal(i.Metadata, t.templates[row.template].Metadata) {
		return row
	}
	if t.templateOf == nil {
		t.templateOf = make(map[templateKey]int32)
	}
	row.template, i.ID, i.Address = int32(len(t.templates)), "", ""
	t.templates, t.templateOf[key] = append(t.templates, i), row.template
	return row
}

// write appends to the text, and returns its new length.
func (t *instanceTable) write(s string) int32 {
	t.text.WriteString(s)
	return int32(t.text.Len())
}

// list returns a list that the application can keep, sort or filter.
func (t *instanceTable) list() []Instance {
	instances, text := make([]Instance, len(t.rows)), t.text.String()
	for n := range t.rows {
		// Assigning a whole struct is several times slower during a garbage collection.
		row, i := &t.rows[n], &instances[n]
		from := &t.templates[row.template]
		i.Service, i.Zone, i.Weight, i.Version, i.Metadata = from.Service, from.Zone, from.Weight, from.Version, from.Metadata
		i.Health, i.HealthNote, i.Doubtful = from.Health, from.HealthNote, from.Doubtful
		i.ID, i.Address, i.Port = text[row.id:row.address], text[row.address:row.end], int(row.port)
		i.Since, i.Lease = time.Unix(row.sinceSeconds, int64(row.sinceNanos)).UTC(), row.lease
	}
	return instances
}
