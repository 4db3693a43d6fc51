package machine

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"google.golang.org/protobuf/encoding/protowire"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A small namespace can be exported in a single read. Its backup therefore needs no change tracking, and writes no log entry.

const (
	// smallBytes and smallRows limit the size of a small namespace, including its history.
	smallBytes = 256 << 10
	smallRows  = 4000
	// smallUsageRows and smallUsageBytes leave space for a row in every hour of the retention period.
	smallUsageRows  = storedHoursKept + 2*storedHoursDropped
	smallUsageBytes = 64 * smallUsageRows
	// smallAnswerBytes limits the bytes that one call of ExportSmall reads. That includes the data of namespaces that turn out to
	// be too large, and are left out of the response.
	smallAnswerBytes = 1 << 20
)

// ExportSmall exports several small namespaces for a backup, and returns the same rows for each as Export would. It goes through
// the requested namespaces in order, and stops early once it has read smallAnswerBytes.
func ExportSmall(from Stored, req *internalv1.ExportSmall) (*internalv1.ExportSmallResponse, error) {
	if len(req.GetEpochs()) != len(req.GetNamespaceIds()) {
		return nil, &mvcc.InvalidError{Field: "epochs", Message: "must have one entry per namespace"}
	}
	s := smallExport{from: from, asked: req.GetNamespaceIds()}
	response := &internalv1.ExportSmallResponse{}
	for i := 0; i < len(s.asked) && s.read < smallAnswerBytes; i++ {
		small, err := s.one(tenancy.NamespaceID(s.asked[i]), req.GetEpochs()[i])
		if err != nil {
			return nil, err
		}
		response.Namespaces = append(response.Namespaces, small)
	}
	return response, nil
}

type smallExport struct {
	from  Stored
	asked []uint64
	// firstBucket caches the oldest bucket in TableAges. It is looked up only when needed, because the lookup has to step over
	// all deleted rows at the start of the table.
	firstBucket *uint64
	// timers holds the timer keys of the requested namespaces. It is nil until a namespace that may have timers is exported.
	timers map[tenancy.NamespaceID][][]byte
	// read counts the bytes read so far.
	read int
}

// one exports a single namespace. The result is empty if the namespace is too large, or if this shard may not have all of its
// data, for example during a move.
func (s *smallExport) one(id tenancy.NamespaceID, epoch uint64) (*internalv1.SmallNamespace, error) {
	small, state := &internalv1.SmallNamespace{}, &internalv1.NamespaceState{}
	if err := readState(s.from, id, state); err != nil {
		return nil, err
	}
	if state.GetRevision() == 0 && state.GetDrop() == nil { // nothing was ever written to the namespace
		state = StateProto(NewState(id))
		_, state.FencingToken = BeginsAt(id)
	}

	if state.GetDrop() != nil || state.GetMove() != nil || max(state.GetEpoch(), 1) != epoch ||
		state.GetLiveBytes() > smallBytes || state.GetKeys()+state.GetLeases() > smallRows {
		return small, nil
	}
	e := &export{from: s.from, id: id, state: state, whole: true, rows: smallRows, bytes: smallBytes, response: &internalv1.ExportNamespaceResponse{}}
	e.place.Revision = state.GetRevision() + 1
	err := s.tables(e)
	if s.read += smallBytes - e.bytes; err != nil || e.full() {
		return small, err
	}
	if err := e.complete(); err != nil {
		return nil, err
	}

	// The storage usage has a limit of its own, so that a namespace does not become large with age.
	e.rows, e.bytes, e.place.Row = smallUsageRows, smallUsageBytes, nil
	_, err = e.table(TableStoredHours)
	if s.read += smallUsageBytes - e.bytes; err != nil || e.full() {
		return small, err
	}

	small.State = state
	for _, row := range e.response.GetRows() {
		if small.Rows, err = AppendRow(small.Rows, row); err != nil {
			return nil, err
		}
		if Table(row.GetTable()) == TableAges {
			small.Ages = append(small.Ages, row)
		}
	}
	return small, nil
}

// tables exports everything except the leases and the storage usage, and stops when the export is full.
func (s *smallExport) tables(e *export) error {
	for _, table := range []Table{TableVersions, TableEvents, TableLeaseKeys, TableLeaseHeld, TableDeletions, TableKeyLeases, TableProcedures} {
		had := len(e.response.GetRows())
		e.place.Row = nil
		if _, err := e.table(table); err != nil || e.full() {
			return err
		}
		if table == TableProcedures && (len(e.response.GetRows()) > had || e.state.GetKeyLeases().GetTimerMs() != 0) { // nothing else sets timers
			if err := s.addTimers(e); err != nil {
				return err
			}
		}
	}
	return s.addAges(e)
}

// addTimers exports a namespace's timers. They are in a table that the whole shard shares, which is scanned once per request.
func (s *smallExport) addTimers(e *export) error {
	if s.timers == nil {
		s.timers = make(map[tenancy.NamespaceID][][]byte, len(s.asked))
		for _, id := range s.asked {
			s.timers[tenancy.NamespaceID(id)] = nil
		}
		if err := eachRow(s.from, TableTimers, shardRows, nil, nil, func(key, _ []byte) error {
			owner, _ := ownerOf(TableTimers, shardRows, key)
			// Stop collecting at smallRows, because a namespace with more timers is too large to be exported here.
			if own, asked := s.timers[owner]; asked && len(own) < smallRows {
				s.timers[owner] = append(own, bytes.Clone(key))
			}
			return nil
		}); err != nil {
			return err
		}
	}
	for _, key := range s.timers[e.id] {
		e.rows--
		e.add(e.moved(TableTimers, key, nil))
	}
	return nil
}

// addAges exports a namespace's rows in TableAges. It looks them up from the newest time bucket back to the start of the
// namespace's history.
func (s *smallExport) addAges(e *export) error {
	begins := max(e.state.GetCompactRevision(), uint64(NewState(e.id).Revision))
	if e.state.GetRevision() <= begins {
		return nil
	}
	newest := (&namespace{ageBucket: e.state.GetAgeBucket(), historySeconds: e.state.GetHistorySeconds()}).agedIn()
	for bucket := newest + 1; bucket != math.MaxUint64 && !e.full(); bucket-- {
		// Most namespaces have rows only in their newest buckets. Look up the shard's oldest bucket only if the search goes
		// further back.
		if bucket+1 < newest {
			if first, err := s.oldestBucket(); err != nil || bucket < first {
				return err
			}
		}
		key := AppendAgeKey(nil, bucket, e.id)
		value, ok, err := s.from.Row(TableAges, shardRows, key)
		if err != nil {
			return fmt.Errorf("export an age row: %w", err)
		}
		if e.rows--; !ok {
			continue
		}
		e.add(e.moved(TableAges, key, bytes.Clone(value)))
		if before, _ := binary.Uvarint(value); before <= begins {
			break
		}
	}
	return nil
}

func (s *smallExport) oldestBucket() (uint64, error) {
	if s.firstBucket == nil {
		first, err := keysIn(s.from, TableAges, shardRows, nil, nil, 1)
		if err != nil {
			return 0, err
		}
		if s.firstBucket = new(uint64(noBucket)); len(first) > 0 {
			*s.firstBucket = binary.BigEndian.Uint64(first[0])
		}
	}
	return *s.firstBucket, nil
}

// AppendRow appends a row with a length prefix, which is the format of backups.
func AppendRow(dst []byte, row *internalv1.MovedRow) ([]byte, error) {
	dst = protowire.AppendVarint(dst, uint64(wire.Size(row)))
	dst, err := wire.Append(dst, row)
	if err != nil {
		return nil, fmt.Errorf("encode a row of a backup: %w", err)
	}
	return dst, nil
}
