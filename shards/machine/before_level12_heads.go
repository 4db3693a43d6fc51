package machine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// When a shard reaches feature level 12, it visits each existing key once, and adds the missing rows to TableHeads. Older versions
// need no row, because only the newest version is ever replaced. Each slice is triggered by a timer that belongs to no namespace.
// The name of that timer is the namespace ID and the key at which the backfill continues.
//
// Sleeping, moving and quarantined namespaces are included, because the rows change neither their data nor their counters.
const (
	// backfillTimer takes the place of the procedure ID in the timer's key.
	backfillTimer = 0x80
	// backfilledNamespacesMax limits the namespaces that one slice visits, and namespaceUnits is the work of finding one.
	backfilledNamespacesMax = (work.SliceUnits + namespaceUnits - 1) / namespaceUnits
	namespaceUnits          = 16
)

// namespacesFrom is like Batch.NamespacesFrom, but its result does not depend on when the namespaces' counters were last flushed (R4).
func (m *Machine) namespacesFrom(b Batch, first tenancy.NamespaceID, most int) ([]tenancy.NamespaceID, error) {
	ids, err := b.NamespacesFrom(first, most)
	if err != nil {
		return nil, fmt.Errorf("list the namespaces: %w", err)
	}
	for _, ns := range m.namespaces.dirty {
		if ns.id >= first {
			ids = append(ids, ns.id)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	return ids[:min(len(ids), most)], nil
}

func (m *Machine) startBackfill(b Batch) error {
	ids, err := m.namespacesFrom(b, shardRows+1, 1)
	if err != nil || len(ids) == 0 {
		return err
	}
	return m.backfillLater(b, ids[0], nil)
}

func (m *Machine) backfillLater(b Batch, id tenancy.NamespaceID, key []byte) error {
	timer := timerKey(m.Clock(), shardRows, backfillTimer, append(namespaceKey(id), key...))
	m.meter.Write(len(timer))
	if err := m.storeTimer(b, timer); err != nil {
		return fmt.Errorf("store the position of the backfill: %w", err)
	}
	return nil
}

// backfill runs one slice, starting at the position in a timer's name.
func (m *Machine) backfill(b Batch, position []byte) error {
	if len(position) < 8 {
		return errBadTimer
	}
	first, from := tenancy.NamespaceID(binary.BigEndian.Uint64(position)), position[8:]
	ids, err := m.namespacesFrom(b, first, backfilledNamespacesMax+1)
	if err != nil {
		return err
	}
	limit := m.meter.Units() + work.SliceUnits
	for _, id := range ids {
		if id != first {
			from = nil
		}
		if m.meter.Units() >= limit {
			return m.backfillLater(b, id, from)
		}
		m.meter.Rows += namespaceUnits
		next, err := m.backfillNamespace(b, id, from, limit)
		if err != nil {
			return fmt.Errorf("backfill the metadata of large values: %w", err)
		}
		if next != nil {
			return m.backfillLater(b, id, next)
		}
	}
	return nil
}

// backfillNamespace visits keys until the command's work reaches the limit. It returns the next key, or nil after the last key.
func (m *Machine) backfillNamespace(b Batch, id tenancy.NamespaceID, from []byte, limit int) (next []byte, err error) {
	if ns, err := m.namespaces.get(b, id); err != nil || ns.drop != nil {
		return nil, err
	}
	type row struct{ key, head []byte }
	var rows []row // they cannot be written while the scan is open
	it := b.Namespace(id).Versions(from, nil, math.MaxUint64, false)
	for it.Next() {
		if m.meter.Units() >= limit {
			next = bytes.Clone(it.Key())
			break
		}
		m.meter.Read(len(it.Key()))
		if it.StoredBytes() < LargeVersionBytes {
			continue
		}
		stored, err := it.Value()
		if err != nil {
			return nil, errors.Join(err, it.Close())
		}
		m.meter.Read(len(stored))
		if head := headRow(stored); head != nil {
			m.meter.Write(len(it.Key()) + len(head))
			rows = append(rows, row{AppendHeadKey(nil, it.Key(), it.Revision()), bytes.Clone(head)})
		}
	}
	err = it.Close()
	for i := 0; i < len(rows) && err == nil; i++ {
		err = b.SetRow(TableHeads, id, rows[i].key, rows[i].head)
	}
	return next, err
}
