package machine

import (
	"encoding/binary"
	"fmt"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// AgeBucketMS is the resolution at which the age of revisions is recorded, in milliseconds.
const AgeBucketMS = 5 * 60 * 1000

// namespaceUpkeepRows is the number of rows that are counted for each namespace that is compacted by age or purged. Its state is
// read and written, as are up to two rows of bookkeeping, such as its entry in the purge list.
const namespaceUpkeepRows = 4

// compact makes a namespace's old revisions unreadable immediately, and adds the namespace to the purge list. Later PurgeSlice
// commands delete the rows of those revisions, a limited number at a time.
func compact(s *scope, req *flotillav1.CompactRequest) (*flotillav1.CompactResponse, error) {
	response, err := mvcc.Compact(&s.ns.state, req)
	if err != nil {
		return nil, err
	}
	return response, s.m.listPurge(s.batch, s.id)
}

func (m *Machine) listPurge(b Batch, id tenancy.NamespaceID) error {
	if err := b.SetRow(TablePurges, shardRows, namespaceKey(id), nil); err != nil {
		return fmt.Errorf("list a purge: %w", err)
	}
	return m.addPurge(b, id)
}

// unlistPurge removes a namespace from the purge list, if it is listed.
func (m *Machine) unlistPurge(b Batch, id tenancy.NamespaceID) error {
	if err := b.DeleteRow(TablePurges, shardRows, namespaceKey(id)); err != nil {
		return fmt.Errorf("end a purge: %w", err)
	}
	purges, tenant := &m.backlog.purges, m.backlog.purges.tenantOf[id]
	if turn := turnOf(&m.shard, tenant); purges.remove(id) && turn != nil && purges.namespaces[tenant] == nil {
		turn.PurgeTurn = 0
		m.dropEmptyTurns()
	}
	return nil
}

// purgeSlice deletes a limited amount of compacted history. The tenants on the purge list take turns, and pass each turn to their
// next namespace, until the command has visited the requested number of events. The leader starts each PurgeSlice command after the
// namespace at which the previous command ended. A tenant therefore waits for at most one command per other tenant, however much
// history the others have. The command also stops when it has done the work that purgeUnits allows.
func (m *Machine) purgeSlice(b Batch, req *internalv1.PurgeSlice) (proto.Message, error) {
	response := &internalv1.PurgeSliceResponse{}
	id := tenancy.NamespaceID(req.GetAfterNamespaceId())
	units := purgeUnits(req.GetEventsMax())
	for budget := int(req.GetEventsMax()); ; {
		ns, err := m.nextPurge(b, id)
		if err != nil {
			return nil, err
		}
		if response.More = ns != nil; ns == nil || budget <= 0 || !m.predatesWorkLimits() && units <= 0 {
			return response, nil
		}

		id, m.maintained = ns.id, ns.id
		if tenant := m.backlog.purges.tenantOf[id]; m.backlog.purges.namespaces[tenant].count > 1 {
			turnToChange(&m.shard, tenant).PurgeTurn = uint64(id)
		}
		if ns.state.History.Pending() {
			cost, err := mvcc.CountHistory(b.Namespace(id), &ns.state, units)
			if err != nil {
				return nil, fmt.Errorf("count the history: %w", err)
			}
			m.namespaces.touch(ns)
			m.meter.Add(cost)
			if units -= cost.Units(); ns.state.History.Pending() || units <= 0 {
				m.maintained, response.LastNamespaceId = 0, uint64(id)
				return response, nil
			}
		}
		used, saved, err := m.saveUnsent(b, ns, units)
		if err != nil {
			return nil, fmt.Errorf("save the unsent changes of triggers: %w", err)
		}
		if units -= used; !saved {
			m.maintained, response.LastNamespaceId = 0, uint64(id)
			return response, nil
		}
		if !m.predatesDeletions() {
			ns.state.RememberDeletions()
		}
		var result mvcc.PurgeResult
		if m.predatesWorkLimits() {
			result, err = oldPurge(b, ns, budget)
		} else {
			result, err = mvcc.PurgeWithin(&headWriter{b.Namespace(id), b, id}, &ns.state, budget, max(units, 1))
		}
		if err != nil {
			return nil, fmt.Errorf("purge: %w", err)
		}

		m.maintained = 0
		m.namespaces.touch(ns)
		response.Purged += uint64(result.Versions)
		response.LastNamespaceId = uint64(id)
		budget -= max(result.Events, 1)
		result.Cost.Rows += namespaceUpkeepRows
		m.meter.Add(result.Cost)
		units -= result.Cost.Units()
		if !result.Done {
			units = 0 // the namespace has used as much of the budget as it could
		} else if err := m.unlistPurge(b, id); err != nil {
			return nil, err
		}
	}
}

// purgeUnits returns the work that a PurgeSlice command may do. That is work.BackgroundUnits for up to 512 events. A leader
// asks for more only after purging has lagged behind writes for a while, and the budget then grows so that it can catch up.
func purgeUnits(eventsMax uint32) int {
	const unitsPerEvent = 8
	return int(min(max(uint64(eventsMax)*unitsPerEvent, work.BackgroundUnits), work.EntryUnits))
}

// nextPurge returns the namespace on the purge list whose turn follows that of id, or nil if none can be purged now. A namespace
// that is being moved or backed up is skipped, because the export reads its history.
func (m *Machine) nextPurge(b Batch, id tenancy.NamespaceID) (*namespace, error) {
	purges := &m.backlog.purges
	tenant, err := m.tenantOf(b, id)
	if err != nil {
		return nil, err
	}
	tenant = tenant.orNamespace(id)
	for range purges.tenants.count {
		tenant = purges.tenantAfter(tenant)
		id = tenancy.NamespaceID(turnOf(&m.shard, tenant).GetPurgeTurn())
		for range purges.namespaces[tenant].count {
			id = purges.namespaces[tenant].after(id)
			ns, err := m.namespaces.get(b, id)
			if err != nil || m.shard.GetMoving() == 0 || ns.here() && !ns.isFollowed() {
				return ns, err
			}
		}
	}
	return nil, nil
}

// noteAge records the age of a namespace's revisions, so that old history can be compacted automatically. Time is divided into
// buckets of AgeBucketMS. On the namespace's first write in a bucket, noteAge stores the revision before that write in a row of
// TableAges. Compacting to that revision keeps everything readable that was written since. If the namespace has a longer history
// retention than the minimum, the row is stored under a correspondingly later bucket, so that compactAged does not need to know
// the retention.
//
// If the retention changes, the next write stores a new row, and the revisions that are readable at that time are kept for the
// new duration. If the retention was shortened, a row from before the change may come due after the new row. The older row then
// has no effect, because the namespace is already compacted further.
//
// The row also records when the namespace reached its revisions. See noteMoment.
func (m *Machine) noteAge(b Batch, ns *namespace, before mvcc.Revision, historySeconds uint64) error {
	bucket := m.Now() / AgeBucketMS
	if bucket != ns.ageBucket || historySeconds != ns.historySeconds {
		ns.ageBucket, ns.historySeconds = bucket, historySeconds
		if err := m.setAge(b, ns.agedIn(), ns.id, binary.AppendUvarint(nil, uint64(before))); err != nil {
			return err
		}
	}
	return m.noteMoment(b, ns, before)
}

// agedIn returns the time bucket under which noteAge stored the namespace's latest row in TableAges.
func (n *namespace) agedIn() uint64 {
	longer := max(n.historySeconds, tenancy.HistorySecondsMin) - tenancy.HistorySecondsMin
	return n.ageBucket + (min(longer, tenancy.HistorySecondsMax)*1000+AgeBucketMS-1)/AgeBucketMS
}

func (m *Machine) setAge(b Batch, bucket uint64, id tenancy.NamespaceID, value []byte) error {
	if err := b.SetRow(TableAges, shardRows, AppendAgeKey(nil, bucket, id), value); err != nil {
		return fmt.Errorf("note a revision's age: %w", err)
	}
	m.backlog.addAge(age{bucket, id})
	return nil
}

// AppendAgeKey appends the key of a row of TableAges: bucket and namespace id,
// big endian.
func AppendAgeKey(dst []byte, bucket uint64, id tenancy.NamespaceID) []byte {
	dst = binary.BigEndian.AppendUint64(dst, bucket)
	return binary.BigEndian.AppendUint64(dst, uint64(id))
}

// compactAged compacts the namespaces that were written in age buckets that ended before req.BeforeMs. If a namespace has not
// been written since, it gets one more age row in the next bucket. That row makes sure that the history of its last writes is
// eventually compacted too.
func (m *Machine) compactAged(b Batch, req *internalv1.CompactAged) (proto.Message, error) {
	if len(req.GetNamespaces()) > 0 && !m.predatesTotals() {
		return m.shortenHistory(b, req)
	}
	response := &internalv1.CompactAgedResponse{}
	for {
		row, err := m.backlog.findOldest(b)
		if err != nil {
			return nil, err
		}
		oldest := m.backlog.oldest
		response.More = oldest.bucket < req.GetBeforeMs()/AgeBucketMS
		spent := !m.predatesWorkLimits() && m.meter.Units() >= work.BackgroundUnits
		if !response.GetMore() || spent || response.GetCompacted() == uint64(req.GetNamespacesMax()) {
			return response, nil
		}
		revision, n := binary.Uvarint(row)
		if n <= 0 {
			return nil, errMalformedAge
		}
		if err := b.DeleteRow(TableAges, shardRows, oldest.key()); err != nil {
			return nil, fmt.Errorf("drop an age row: %w", err)
		}
		if err := m.compactTo(b, oldest.id, oldest.bucket, mvcc.Revision(revision), row); err != nil {
			return nil, err
		}
		m.meter.Read(len(row))
		m.meter.Write(0)
		m.meter.Rows += namespaceUpkeepRows
		response.Compacted++
	}
}

// compactTo compacts a namespace to the revision that is recorded in one of its rows in TableAges.
func (m *Machine) compactTo(b Batch, id tenancy.NamespaceID, bucket uint64, revision mvcc.Revision, row []byte) error {
	ns, err := m.namespaces.get(b, id)
	if err != nil || ns.drop != nil {
		return err
	}
	if !ns.here() || ns.quarantined { // postpone the row until the namespace is served again or dropped
		return m.setAge(b, bucket+1, id, row)
	}
	if ns.agedIn() == bucket && revision < ns.state.Revision {
		if err := m.setAge(b, bucket+1, id, binary.AppendUvarint(nil, uint64(ns.state.Revision))); err != nil {
			return err
		}
	}
	_, err = mvcc.Compact(&ns.state, &flotillav1.CompactRequest{Revision: uint64(revision)})
	if mvcc.IsRefusal(err) { // a client has already compacted further
		return nil
	}
	if err != nil {
		return err
	}
	m.namespaces.touch(ns)
	return m.listPurge(b, id)
}

func namespaceKey(id tenancy.NamespaceID) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, 0, 8), uint64(id))
}

// firstRowFrom returns a copy of the first row at or after start in one of the shard's own tables.
func firstRowFrom(rows Rows, table Table, start []byte) (key, value []byte, ok bool, err error) {
	it := rows.Rows(table, shardRows, start, nil)
	if ok = it.Next(); ok {
		key = append(key, it.Key()...)
		v, err := it.Value()
		if err != nil {
			return nil, nil, false, errJoinClose(it, err)
		}
		value = append(value, v...)
	}
	return key, value, ok, it.Close()
}

// errJoinClose closes an iterator after an error, and adds any error from closing it.
func errJoinClose(it RowIterator, err error) error {
	if closeErr := it.Close(); closeErr != nil {
		return fmt.Errorf("%w (and closing: %w)", err, closeErr)
	}
	return err
}
