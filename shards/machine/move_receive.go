package machine

import (
	"encoding/binary"
	"fmt"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// checkRows validates the rows and stored responses in one part of an incoming namespace, before any of them is written.
func checkRows(req *internalv1.MoveNamespace) error {
	for _, row := range req.GetRows() {
		if !isMoved(row) {
			return &mvcc.InvalidError{Field: "rows", Message: fmt.Sprintf("contains an invalid row of table %d", row.GetTable())}
		}
	}
	for _, answer := range req.GetAnswers() {
		if len(answer.GetDigest()) != len(requestDigest{}) {
			return &mvcc.InvalidError{Field: "answers", Message: "contains an invalid stored response"}
		}
	}
	return nil
}

func isMoved(row *internalv1.MovedRow) bool {
	switch key := row.GetKey(); Table(row.GetTable()) {
	case TableVersions, TableEvents:
		return len(key) > 0 && row.GetRevision() > 0
	case TableLeases:
		_, err := DecodeLease(row.GetValue())
		return (err == nil || row.GetRemoved()) && len(key) == leaseIDBytes
	case TableKeyLeases:
		return isKeyLeaseRow(key, row.GetValue(), row.GetRemoved())
	case TableEvicted:
		return len(key) > 0 && (row.GetRemoved() || len(row.GetValue()) >= expiryBytes)
	case TableAges:
		return len(key) == bucketBytes
	case TableTimers:
		return len(key) >= restingTimerNameAt
	case TableLeaseKeys, TableLeaseHeld, TableStoredHours, TableProcedures, TableDeletions:
		return true
	case TableState, TableRequests, TablePurges, TableChanges, TableChanged, TableProposers, TableQuarantined, TableOverdue, TableHeads,
		TableTimerIndex:
	}
	return false
}

// bucketBytes is the size of the bucket number in the key of an age row.
const bucketBytes = 8

// take stores one part of an incoming namespace.
func (s *moveStep) take() error {
	for _, row := range s.req.GetRows() {
		s.m.meter.Write(len(row.GetKey()) + len(row.GetValue()))
		if err := s.takeRow(row); err != nil {
			return fmt.Errorf("import a row of a moving namespace: %w", err)
		}
	}
	for _, answer := range s.req.GetAnswers() {
		s.m.requests.adopt(s.ns.id, answer)
	}
	return nil
}

func (s *moveStep) takeRow(row *internalv1.MovedRow) error {
	id, key, revision := s.ns.id, row.GetKey(), mvcc.Revision(row.GetRevision())
	switch table := Table(row.GetTable()); table {
	case TableVersions:
		if !s.m.predatesWorkLimits() {
			if err := storeHead(s.b, id, key, revision, row.GetValue()); err != nil {
				return err
			}
		}
		return s.b.StoreVersion(id, key, revision, row.GetValue())
	case TableEvents:
		return s.b.Namespace(id).PutEvent(revision, row.GetSub(), key)
	case TableLeases:
		return s.setOrDelete(TableLeases, shardRows, append(namespaceKey(id), key...), row)
	case TableAges:
		s.m.backlog.addAge(age{binary.BigEndian.Uint64(key), id})
		return s.setOrDelete(TableAges, shardRows, append(key[:bucketBytes:bucketBytes], namespaceKey(id)...), row)
	case TableEvicted:
		if row.GetRemoved() { // this shard may have written a newer row with the same key, and an expired row does no harm
			return nil
		}
		return s.m.storeEvicted(s.b, s.ns, key, row.GetValue()[expiryBytes:], answerKeptMS)
	default:
		return s.setOrDelete(table, id, key, row)
	}
}

func (s *moveStep) setOrDelete(table Table, of tenancy.NamespaceID, key []byte, row *internalv1.MovedRow) error {
	if row.GetRemoved() {
		return s.b.DeleteRow(table, of, key)
	}
	return s.b.SetRow(table, of, key, row.GetValue())
}
