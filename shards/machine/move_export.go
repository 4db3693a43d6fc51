package machine

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Stored provides read access to all stored data of a namespace.
type Stored interface {
	Rows
	// Namespace is the key space of one namespace.
	Namespace(ns tenancy.NamespaceID) mvcc.Reader
	// AllVersions visits all versions of a namespace's keys, ordered by key and then from newest to oldest. It starts at the
	// given key, with the newest version that is not newer than the given revision.
	AllVersions(ns tenancy.NamespaceID, key []byte, at mvcc.Revision) mvcc.VersionIterator
}

// exportedTables lists the tables that the first pass of an export copies, in order. The last three are shared by all namespaces.
//
//nolint:gochecknoglobals // a constant table
var exportedTables = []Table{
	TableVersions, TableEvents, TableLeaseKeys, TableLeaseHeld, TableStoredHours, TableProcedures, TableDeletions, TableKeyLeases,
	TableEvicted, TableLeases, TableTimers, TableAges,
}

// historyTables is the first exported table that is not part of the key history, which consists of the versions and the
// events. An incremental backup starts exporting at this table.
const historyTables = TableLeaseKeys

var errBadChange = errors.New("a tracked change cannot be read")

// exportedRowsMax limits the rows that one call of Export visits.
const exportedRowsMax = 20_000

// Export returns the next part of the data of a namespace that is being moved or backed up. It can be called from the FOLLOW step
// until the move or backup ends.
func Export(from Stored, id tenancy.NamespaceID, req *internalv1.ExportNamespace) (*internalv1.ExportNamespaceResponse, error) {
	return ExportAt(from, id, 0, req)
}

// ExportAt is like Export, and takes the current shard clock, which a rewind needs.
func ExportAt(from Stored, id tenancy.NamespaceID, clockMS uint64, req *internalv1.ExportNamespace) (*internalv1.ExportNamespaceResponse, error) {
	var state internalv1.NamespaceState
	if err := readState(from, id, &state); err != nil {
		return nil, err
	}
	if req.GetIssued() {
		return listIssued(from, id, &state, clockMS, req)
	}

	stage := state.GetMove().GetStage()
	if stage != stageFollowed && (stage != stageLeft || req.GetWhole()) || req.GetEpoch() != 0 && req.GetEpoch() != state.GetEpoch() {
		return nil, &WrongEpochError{Epoch: state.GetEpoch()}
	}
	if !req.GetWhole() && state.GetMove().GetWithoutLeases() { // the copy would miss lease changes; aborting the move repairs this
		return nil, notNow("an earlier backup is not finished")
	}
	e := &export{
		from: from, id: id, state: &state, whole: req.GetWhole(), rows: exportedRowsMax, bytes: max(int(req.GetBytesMax()), 1),
		response: &internalv1.ExportNamespaceResponse{Keys: state.GetKeys()},
	}

	if err := proto.Unmarshal(req.GetFrom(), &e.place); err != nil {
		return nil, &mvcc.InvalidError{Field: "from", Message: "is not a position that an export returned"}
	}
	if len(req.GetFrom()) == 0 {
		e.place.Table, e.place.Revision = uint32(exportedTables[0]), state.GetRevision()+1
		if since := req.GetSince(); since > 0 && since >= state.GetCompactRevision() && slices.Contains(state.GetBackups(), req.GetSinceBackup()) {
			e.response.GoesOn = true
			e.place.Table, e.place.Revision = uint32(historyTables), since+1
		}
	}

	last := []func() error{e.answers, e.leave}
	if e.whole {
		last = []func() error{e.complete}
	}
	for _, part := range append([]func() error{e.first, e.events, e.changes}, last...) {
		if err := part(); err != nil {
			return nil, err
		}
		if e.full() {
			break
		}
	}

	e.response.More, e.response.KeysDone, e.response.Copied = e.full(), e.place.GetKeys(), e.place.GetTable() == 0
	var err error
	if e.response.To, err = (proto.MarshalOptions{Deterministic: true}).Marshal(&e.place); err != nil {
		return nil, fmt.Errorf("encode the export position: %w", err)
	}
	return e.response, nil
}

// export builds one part of a namespace's export.
type export struct {
	from     Stored
	id       tenancy.NamespaceID
	state    *internalv1.NamespaceState
	place    internalv1.ExportPlace
	response *internalv1.ExportNamespaceResponse
	// whole is set if the export is for a backup rather than for a move.
	whole bool
	// rows and bytes are the remaining budget: rows to visit, and bytes to return.
	rows, bytes int
}

func (e *export) full() bool { return e.rows <= 0 || e.bytes <= 0 }

const movedRowOverheadBytes = 16

func (e *export) add(row *internalv1.MovedRow) {
	e.response.Rows = append(e.response.Rows, row)
	e.bytes -= movedRowOverheadBytes + len(row.GetKey()) + len(row.GetValue())
}

// first continues the first pass of the export, which copies the existing rows of each table. The later passes (events and
// changes) export what was written in the meantime.
func (e *export) first() error {
	for i, table := range exportedTables {
		if uint32(table) != e.place.GetTable() {
			continue
		}
		done, err := e.table(table)
		if err != nil || !done {
			return err
		}
		e.place.Table, e.place.Row = 0, nil
		if i+1 < len(exportedTables) {
			e.place.Table = uint32(exportedTables[i+1])
		}
	}
	return nil
}

// table continues the export of a table, and reports whether it has reached the end.
func (e *export) table(table Table) (done bool, err error) {
	switch table {
	case TableVersions:
		return e.versions()
	case TableEvents:
		return e.history()
	case TableLeases:
		// A backup exports its leases in its last part instead. See the method complete.
		if e.whole {
			return true, nil
		}
		return e.scan(table, shardRows, LeaseKey(e.id, 0), LeaseKey(e.id+1, 0))
	case TableKeyLeases:
		if e.state.GetKeyLeases() == nil { // an older node could not continue an export that stops in this table
			return true, nil
		}
		return e.scan(table, e.id, nil, nil)
	case TableEvicted:
		if e.whole || e.state.GetEvictedUntilMs() == 0 { // likewise, and a backup has no request IDs
			return true, nil
		}
		return e.scan(table, e.id, nil, nil)
	case TableAges:
		return e.ages()
	case TableTimers:
		return e.scan(table, shardRows, nil, nil)
	default:
		return e.scan(table, e.id, nil, nil)
	}
}

// versions continues the export of key versions. It saves the last exported version as the position at which to resume, encoded
// as an 8-byte revision followed by the key.
func (e *export) versions() (done bool, err error) {
	var key []byte
	at := mvcc.Revision(0)
	if place := e.place.GetRow(); len(place) > 8 {
		key, at = bytes.Clone(place[8:]), mvcc.Revision(binary.BigEndian.Uint64(place))-1
	}
	it, last := e.from.AllVersions(e.id, key, at), key
	for !e.full() && it.Next() {
		value, err := it.Value()
		if err != nil {
			return false, errJoinClose(it, fmt.Errorf("export a version: %w", err))
		}
		e.rows--
		if !bytes.Equal(last, it.Key()) {
			last = bytes.Clone(it.Key())
			e.place.Keys++
		}
		e.add(&internalv1.MovedRow{Table: uint32(TableVersions), Key: last, Revision: uint64(it.Revision()), Value: bytes.Clone(value)})
		e.place.Row = append(binary.BigEndian.AppendUint64(e.place.GetRow()[:0], uint64(it.Revision())), last...)
	}
	return !e.full(), closeExport(it)
}

func closeExport(it interface{ Close() error }) error {
	if err := it.Close(); err != nil {
		return fmt.Errorf("export a namespace: %w", err)
	}
	return nil
}

// history continues the export of events. It saves the last exported revision as the position at which to resume. The events of
// one revision are never split across parts.
func (e *export) history() (done bool, err error) {
	from := mvcc.Revision(0)
	if place := e.place.GetRow(); len(place) == 8 {
		from = mvcc.Revision(binary.BigEndian.Uint64(place)) + 1
	}
	last, done, err := e.eachEvent(from, mvcc.Revision(e.place.GetRevision()), false)
	e.place.Row = binary.BigEndian.AppendUint64(nil, uint64(last))
	return done, err
}

// eachEvent exports the events of the revisions in [from, before). If the last argument is true, it also exports the key
// version that each event wrote. It never splits a revision across parts. It returns the last exported revision, and whether
// it has reached the end of the range.
func (e *export) eachEvent(from, before mvcc.Revision, versions bool) (last mvcc.Revision, done bool, err error) {
	last = from - 1
	space := e.from.Namespace(e.id)
	it := space.Events(from, 0)
	for it.Next() && it.Revision() < before {
		if e.full() && it.Revision() != last {
			return last, false, closeExport(it)
		}
		last = it.Revision()
		key := bytes.Clone(it.Key())
		if versions {
			if err := e.version(space, key, last); err != nil {
				return 0, false, errors.Join(err, it.Close())
			}
		}
		e.rows--
		e.add(&internalv1.MovedRow{Table: uint32(TableEvents), Key: key, Revision: uint64(last), Sub: it.Sub()})
	}
	return last, true, closeExport(it)
}

// version exports the version of a key that was written at a revision.
func (e *export) version(space mvcc.Reader, key []byte, at mvcc.Revision) error {
	rev, stored, ok, err := space.Version(key, at)
	if err != nil {
		return fmt.Errorf("export a version: %w", err)
	}
	if !ok || rev != at {
		return fmt.Errorf("export a namespace: the version of an event of revision %d is missing", at)
	}
	e.add(&internalv1.MovedRow{Table: uint32(TableVersions), Key: key, Revision: uint64(at), Value: bytes.Clone(stored)})
	return nil
}

// scan exports the namespace's rows in a key range of a table. It takes the ID under which the table is stored, which is
// either the namespace's own ID or, for a shared table, shardRows. It saves the last visited row as the position at which to
// resume.
func (e *export) scan(table Table, of tenancy.NamespaceID, start, end []byte) (done bool, err error) {
	if place := e.place.GetRow(); place != nil {
		start = append(bytes.Clone(place), 0)
	}
	it := e.from.Rows(table, of, start, end)
	for !e.full() && it.Next() {
		e.rows--
		e.place.Row = bytes.Clone(it.Key())
		if owner, _ := ownerOf(table, of, it.Key()); owner != e.id {
			continue
		}
		value, err := it.Value()
		if err != nil {
			return false, errJoinClose(it, fmt.Errorf("export a row: %w", err))
		}
		e.add(e.moved(table, e.place.GetRow(), bytes.Clone(value)))
	}
	return !e.full(), closeExport(it)
}

// ages exports the namespace's rows in TableAges. That table is sorted by time bucket, and has rows of all other recently written
// namespaces in between, so ages seeks to the namespace's row in each bucket. It saves the last key that it has searched as the
// position at which to resume.
func (e *export) ages() (done bool, err error) {
	for ; !e.full(); e.rows-- {
		var start []byte
		if place := e.place.GetRow(); place != nil {
			start = append(bytes.Clone(place), 0)
		}
		key, value, ok, err := firstRowFrom(e.from, TableAges, start)
		if err != nil || !ok {
			return err == nil, err
		}
		found, err := decodeAge(key)
		if err != nil {
			return false, err
		}
		if found.id == e.id {
			e.add(e.moved(TableAges, key, value))
		}
		e.place.Row = AppendAgeKey(nil, found.bucket, math.MaxUint64)
		if found.id < e.id {
			e.place.Row = AppendAgeKey(nil, found.bucket, e.id-1)
		}
	}
	return false, nil
}

// moved converts a stored row to the form in which it is exported. The exported key does not contain the namespace ID.
func (e *export) moved(table Table, key, value []byte) *internalv1.MovedRow {
	row := &internalv1.MovedRow{Table: uint32(table), Key: key, Value: value}
	switch table {
	case TableLeases: // the stored key is: namespace ID | lease ID
		row.Key = key[8:]
	case TableTimers: // the stored key is: time | namespace ID | procedure ID | name
		row.Key = restingKey(key, e.state.GetClockAheadMs())
	case TableAges: // the stored key is: bucket | namespace ID
		row.Key = key[:8]
	default:
	}
	return row
}

// events exports the key changes that were made after the export began to copy the tables.
func (e *export) events() error {
	last, _, err := e.eachEvent(mvcc.Revision(e.place.GetRevision()), mvcc.Revision(e.state.GetRevision()+1), true)
	if err == nil {
		e.place.Revision = max(e.place.GetRevision(), uint64(last)+1)
	}
	return err
}

// changes exports the current contents of the rows listed in TableChanges.
func (e *export) changes() error {
	it := e.from.Rows(TableChanges, e.id, binary.BigEndian.AppendUint64(nil, e.place.GetChange()), nil)
	seen := make(map[string]bool)
	for ; !e.full() && it.Next(); e.place.Change++ {
		change, err := it.Value()
		if err != nil || len(change) == 0 {
			return errJoinClose(it, errors.Join(err, errBadChange))
		}
		e.rows--
		if seen[string(change)] {
			continue
		}
		seen[string(change)] = true
		if err := e.change(bytes.Clone(change)); err != nil {
			return errJoinClose(it, err)
		}
	}
	return closeExport(it)
}

func (e *export) change(noted []byte) error {
	table, key, of := Table(noted[0]), noted[1:], e.id
	if table == TableLeases || table == TableTimers || table == TableAges {
		of = shardRows
	}
	value, ok, err := e.from.Row(table, of, key)
	if err != nil {
		return fmt.Errorf("export a row: %w", err)
	}
	row := e.moved(table, key, bytes.Clone(value))
	row.Removed = !ok
	e.add(row)
	return nil
}

// answers exports the responses that are stored for retries of the namespace's requests.
func (e *export) answers() error {
	forgotten := forgottenAnswers{e.state.GetAnswersForgottenIndex(), e.state.GetAnswersForgotten()}
	it := e.from.Rows(TableRequests, shardRows, answersKey(e.place.GetEntry()), nil)
	for !e.full() && it.Next() {
		entry := binary.BigEndian.Uint64(it.Key())
		value, err := it.Value()
		var row internalv1.RequestAnswers
		if err == nil {
			err = proto.Unmarshal(value, &row)
		}
		if err != nil {
			return errJoinClose(it, fmt.Errorf("export stored responses: %w", err))
		}

		e.rows--
		e.place.Entry = entry + 1
		for _, group := range row.GetNamespaces() {
			if tenancy.NamespaceID(group.GetNamespaceId()) != e.id || entry < forgotten.entry {
				continue
			}
			answers := group.GetAnswers()
			if entry == forgotten.entry {
				answers = answers[min(forgotten.upTo-min(forgotten.upTo, group.GetFirst()), uint64(len(answers))):]
			}
			for _, answer := range answers {
				answer.Key = cmp.Or(answer.GetKey(), row.GetKey())
				e.response.Answers = append(e.response.Answers, answer)
				e.bytes -= answerBytes(answer)
			}
		}
	}
	return closeExport(it)
}

// leave adds the namespace's final counters to the response, once the namespace has left this shard.
func (e *export) leave() error {
	if e.state.GetMove().GetStage() == stageLeft {
		e.response.State = e.state
	}
	return nil
}

// complete exports the last part of a backup, which has the namespace's leases and counters. The namespace is still being
// written, so they must all be in one part to be consistent with each other. With the maximum of a million leases, the part takes
// about 30 MB.
func (e *export) complete() error {
	var shard internalv1.ShardState
	if err := readState(e.from, shardRows, &shard); err != nil {
		return err
	}
	e.state.Move = &internalv1.NamespaceMove{ClockMs: shard.GetClockMs() + uint64(e.state.GetClockAheadMs())}
	e.response.State = e.state
	e.rows, e.bytes = math.MaxInt, math.MaxInt
	return eachLease(e.from, e.id, func(id int64, l Lease) error {
		e.add(&internalv1.MovedRow{Table: uint32(TableLeases), Key: binary.BigEndian.AppendUint64(nil, uint64(id)), Value: appendLease(nil, l)})
		return nil
	})
}
