package machine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// A rewind replaces a namespace with an older copy of it. The copy contains leases, fencing tokens, receipts and versions that have
// become stale since.
//
// B3: a lease, token or other number that is stale in the replaced namespace never becomes valid again through a rewind. Anything
// that is valid both in the replaced namespace and in the copy stays valid.
//
// An issued row describes something that a namespace has handed out to clients, such as a lease or a fencing token. Both
// namespaces list their issued rows (listIssued). The catalog compares the two lists (DifferingRows), and sends the differences
// to the copy, which invalidates whatever is stale (reconcile).

// The kinds of issued rows, in the order in which they are reconciled. The kind is the first byte of an issued row's key.
const (
	// issuedLost is the namespace's lostUpTo counter, if it has one.
	issuedLost = iota
	issuedLease
	// issuedFirst is a row that a procedure needs to have reconciled before its other rows. See procedure.Rewind.First.
	issuedFirst
	issuedProcedure
	// issuedHeld is a procedure object that is attached to a lease, such as a lock claim.
	issuedHeld
	// issuedLeasedKey is a key that is attached to a lease. The row holds the key's create revision, because etcd locks use that
	// as their fencing token.
	issuedLeasedKey
	// issuedKeyLease is the lease of a key with a TTL. See key_lease_rewind.go.
	issuedKeyLease
	// issuedHolder and issuedEtcdLock are listed separately, after all other rows have been reconciled. See rewind_holders.go.
	issuedHolder
	issuedEtcdLock
)

const (
	// issuedPageCost limits the total cost of the rows in one page of issued rows. reconcileCost limits the total cost of the
	// rows that one command reconciles. The cost of a row is 1, plus 1 for every costBytes bytes.
	issuedPageCost = 5000
	reconcileCost  = 1000
	costBytes      = 256
)

// issuedPage is one page of issued rows.
type issuedPage struct {
	from     Stored
	id       tenancy.NamespaceID
	start    []byte
	left     int
	response internalv1.ExportNamespaceResponse
	// holder is set by the callback of a scan, for the row that it describes.
	holder []byte
	// selected holds the sorted keys of the only rows to list, unless it is nil.
	selected map[Table][][]byte
}

// listIssued returns the page of a namespace's issued rows that begins at the key in the request.
func listIssued(
	from Stored, id tenancy.NamespaceID, state *internalv1.NamespaceState, clockMS uint64, req *internalv1.ExportNamespace,
) (*internalv1.ExportNamespaceResponse, error) {
	if epoch := req.GetEpoch(); state.GetDrop() != nil || epoch == 0 && isElsewhere(state.GetMove()) || epoch != 0 && epoch != state.GetEpoch() {
		return nil, &WrongEpochError{Epoch: state.GetEpoch()}
	}
	if len(req.GetExpiryKeys()) > 0 {
		return listExpiries(from, id, req)
	}
	if req.GetChanges() {
		return listChanges(from.Namespace(id), StateOf(state), req.GetFrom())
	}
	p := &issuedPage{from: from, id: id, start: req.GetFrom(), left: issuedPageCost}
	if len(req.GetOnlyKeys()) > 0 {
		if err := procedure.Try(func() { p.selectRows(StateOf(state), req) }); err != nil {
			return nil, err
		}
	}
	if req.GetHolders() || req.GetEtcdLocks() {
		return &p.response, procedure.Try(func() { p.scanHolders(state, clockIn(state, clockMS), req) })
	}
	if req.GetKeyLeases() {
		p.response.TtlClockMs, p.response.KeyLeases = TTLClock(state.GetKeyLeases(), clockIn(state, clockMS)), state.GetKeyLeases().GetCount()
	}
	if lost := state.GetLostUpTo(); lost != 0 && len(p.start) == 0 && p.selected == nil {
		p.response.Issued = []*internalv1.IssuedRow{{Key: []byte{issuedLost, 0}, Numbers: []uint64{lost}}}
	}
	exists := func([]byte) ([]uint64, []byte) { return []uint64{1}, nil }
	err := procedure.Try(func() {
		p.scan(issuedLease, TableLeases, shardRows, namespaceKey(id), namespaceKey(id+1), exists)
		for _, of := range procedures.Procedures() {
			if of.Rewind != nil && of.Rewind.First != nil {
				first := append([]byte{of.ID}, of.Rewind.First...)
				p.scanRange(issuedFirst, TableProcedures, id, nil, first, append(slices.Clip(first), 0), p.ofProcedure)
			}
		}
		p.scan(issuedProcedure, TableProcedures, id, nil, nil, p.ofProcedure)
		p.scan(issuedHeld, TableLeaseHeld, id, nil, nil, exists)
		if keys := StateOf(state); req.GetLeasedKeys() {
			p.scan(issuedLeasedKey, TableLeaseKeys, id, nil, nil, func(row []byte) ([]uint64, []byte) {
				found, err := mvcc.Get(from.Namespace(id), &keys, &flotillav1.GetRequest{Key: AttachedKey(row)})
				if err != nil {
					procedure.Fail(err)
				}
				p.left -= len(found.GetKv().GetValue()) / (16 * costBytes)
				return []uint64{found.GetKv().GetCreateRevision()}, nil
			})
		}
		if req.GetKeyLeases() {
			p.scan(issuedKeyLease, TableKeyLeases, id, []byte{keyLeaseRows}, []byte{keyLeaseRows + 1}, func(lease []byte) ([]uint64, []byte) {
				return p.ofKeyLease(state, int64(binary.BigEndian.Uint64(lease))), nil
			})
		}
	})
	return &p.response, err
}

func (p *issuedPage) ofProcedure(key []byte) (numbers []uint64, skipTo []byte) {
	of := procedures.Procedure(key[0])
	if of == nil || of.Rewind == nil || of.Rewind.Issued == nil {
		return nil, []byte{key[0] + 1}
	}
	if numbers, skipTo = of.Rewind.Issued(procedureRows{p.from, p.id, of.ID}, key[1:]); skipTo != nil {
		skipTo = append([]byte{of.ID}, skipTo...)
	}
	return numbers, skipTo
}

// scan adds the rows of a table whose keys begin with the given prefix to the page. The prefix is removed from the keys in the
// page.
func (p *issuedPage) scan(kind byte, table Table, of tenancy.NamespaceID, prefix, end []byte, issued func(key []byte) ([]uint64, []byte)) {
	p.scanRange(kind, table, of, prefix, nil, end, issued)
}

// scanRange is like scan, but begins at the given start key. The callback returns the numbers that a row has handed out to
// clients, as procedure.Rewind.Issued does.
func (p *issuedPage) scanRange(kind byte, table Table, of tenancy.NamespaceID, prefix, start, end []byte, issued func(key []byte) ([]uint64, []byte)) {
	if p.response.To != nil || len(p.start) > 0 && p.start[0] > kind {
		return
	}
	if len(p.start) > 0 && p.start[0] == kind && bytes.Compare(p.start[1:], start) > 0 {
		start = p.start[1:]
	}

	for seek := true; seek && (end == nil || bytes.Compare(slices.Concat(prefix, start), end) < 0); {
		seek = false
		var failed error
		it := p.rows(table, of, slices.Concat(prefix, start), end)
		for !seek && failed == nil && it.Next() {
			key := append([]byte{kind}, it.Key()[len(prefix):]...)
			if p.left <= 0 {
				p.response.To = key
				break
			}
			var numbers []uint64
			p.holder = nil
			failed = procedure.Try(func() { numbers, start = issued(key[1:]) })
			p.left -= 1 + (len(key)+8*len(numbers)+len(p.holder))/costBytes
			if seek = start != nil; len(numbers) > 0 {
				p.response.Issued = append(p.response.Issued, &internalv1.IssuedRow{Key: key, Numbers: numbers, Holder: p.holder})
			}
		}
		if err := errors.Join(failed, it.Close()); err != nil {
			procedure.Fail(fmt.Errorf("list the issued rows of table %d: %w", table, err))
		}
	}
}

// DifferingRows compares a page of issued rows from the restored copy with a page from the live namespace. It returns the rows
// that differ and must be reconciled. If the end key is not nil, it compares only the rows before that key.
func DifferingRows(rewound, live []*internalv1.IssuedRow, end []byte) (rows []*internalv1.IssuedRow) {
	for len(rewound)+len(live) > 0 {
		var row *internalv1.IssuedRow
		var differs bool
		switch {
		case len(live) == 0 || len(rewound) > 0 && bytes.Compare(rewound[0].GetKey(), live[0].GetKey()) < 0:
			row, differs, rewound = &internalv1.IssuedRow{Key: rewound[0].GetKey()}, true, rewound[1:]
		case len(rewound) > 0 && bytes.Equal(rewound[0].GetKey(), live[0].GetKey()):
			row, differs = live[0], !slices.Equal(rewound[0].GetNumbers(), live[0].GetNumbers()) || !bytes.Equal(rewound[0].GetHolder(), live[0].GetHolder())
			rewound, live = rewound[1:], live[1:]
		default:
			// The row exists only in the live namespace. That matters only if it is a counter, a procedure's row or a holder.
			row, live = live[0], live[1:]
			differs = slices.Contains([]byte{issuedLost, issuedFirst, issuedProcedure, issuedHolder, issuedEtcdLock}, row.GetKey()[0])
		}
		if end != nil && bytes.Compare(row.GetKey(), end) >= 0 {
			break
		}
		if differs {
			rows = append(rows, row)
		}
	}
	return rows
}

// reconcile applies a RECONCILE step to a restored copy that has arrived on this shard. It applies as many of the step's rows as
// reconcileCost allows, and reports their number in the response.
func (s *moveStep) reconcile() error {
	if rows := s.req.GetIssued(); s.m.predatesReconcile() || s.m.predatesHolders() && slices.ContainsFunc(rows, isHolderRow) {
		s.response.NotYet = true
		return nil
	}
	if s.ns.move.GetStage() != stageSettling || s.epoch != s.ns.epoch || s.ns.drop != nil {
		return notNow("the namespace is not a complete restore")
	}
	before, left := s.ns.state, reconcileCost
	if len(s.req.GetTo()) > 0 {
		s.ns.move.Place = s.req.GetTo()
	}
	if err := s.advanceTTLClock(); err != nil {
		return err
	}
	for _, row := range s.req.GetIssued() {
		if left <= 0 || s.m.backgroundDone() {
			break
		}
		cost, err := s.m.alone(s.b, s.ns).reconcile(row)
		if err != nil {
			return err
		}
		left -= 1 + cost
		s.response.Reconciled++
	}
	return s.m.changed(s.b, s.ns, before, s.ns.historySeconds)
}

// reconcile updates the restored copy for one issued row that differs from the live namespace. It takes the row as the live namespace
// has it.
func (s *scope) reconcile(row *internalv1.IssuedRow) (cost int, err error) {
	key, live := row.GetKey(), row.GetNumbers()
	if len(key) < 2 {
		return 0, nil
	}
	switch kind, key := key[0], key[1:]; {
	case kind == issuedLost && len(live) > 0:
		s.ns.lostUpTo = max(s.ns.lostUpTo, live[0])
		s.m.namespaces.touch(s.ns)
	case kind == issuedFirst, kind == issuedProcedure:
		return s.reconcileIn(key[0], func(of *procedure.Procedure, tx procedureTx) {
			if of.Rewind != nil && of.Rewind.Reconcile != nil {
				of.Rewind.Reconcile(tx, key[1:], live)
			}
		})
	case kind == issuedHolder:
		return s.keepHolder(key, live, row.GetHolder())
	case len(key) < leaseIDBytes:
		return 0, nil
	case kind == issuedEtcdLock:
		return s.keepEtcdLock(key, live, row.GetHolder())
	case kind == issuedLease:
		return s.reconcileLease(int64(binary.BigEndian.Uint64(key)))
	case kind == issuedKeyLease:
		return 0, s.reconcileKeyLease(int64(binary.BigEndian.Uint64(key)), live)
	case kind == issuedHeld:
		return s.endStaleHeld(key)
	case kind == issuedLeasedKey:
		return s.recreateKey(AttachedKey(key))
	}
	return 0, nil
}

// reconcileIn runs a function in a transaction of a procedure.
func (s *scope) reconcileIn(id byte, do func(*procedure.Procedure, procedureTx)) (cost int, err error) {
	of := procedures.Procedure(id)
	if of == nil {
		return 0, nil
	}
	tx := s.begin()
	if err := procedure.Try(func() { do(of, tx.of(id)) }); err != nil {
		return 0, err
	}
	for _, row := range tx.rows {
		cost += 1 + len(row.value)/costBytes
	}
	return cost, tx.commit()
}

func (s *scope) endStaleLease(id int64) (cost int, err error) {
	name := leaseName{s.id, id}
	held := s.m.leases.find(name)
	if held == nil {
		return 0, nil
	}
	attached, err := attachedTo(s.batch, name, held.Lease)
	if err != nil {
		return 0, err
	}
	_, err = s.endLease(id, attached)
	return len(attached.keys) + len(attached.held), err
}

// endStaleHeld releases one procedure object as if its lease had ended. The lease itself remains.
func (s *scope) endStaleHeld(row []byte) (cost int, err error) {
	if _, found, err := s.batch.Row(TableLeaseHeld, s.id, row); err != nil || !found {
		return 0, err
	}
	lease, held := int64(binary.BigEndian.Uint64(row)), AttachedKey(row)
	return s.reconcileIn(held[0], func(of *procedure.Procedure, tx procedureTx) {
		if of.Rewind == nil || !of.Rewind.CoversHeld {
			tx.DetachFromLease(lease, held[1:])
			of.LeaseEnded(tx, held[1:])
		}
	})
}

// recreateKey deletes a key and writes it again, which gives it a new create revision. It does nothing if the key was already
// created after the restore.
func (s *scope) recreateKey(key []byte) (cost int, err error) {
	keys := s.keySpace()
	found, err := mvcc.Get(keys, &s.ns.state, &flotillav1.GetRequest{Key: key})
	kv := found.GetKv()
	if err != nil || kv == nil || kv.GetCreateRevision() > uint64(s.ns.state.RestoredRevision) {
		return 0, err
	}
	if own, err := s.ownLease(key, kv.GetLease()); err != nil || own.stored { // left to reconcileKeyLease
		return 0, err
	}
	if _, err := mvcc.Delete(keys, &s.ns.state, s, &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: key}}); err != nil {
		return 0, err
	}
	_, err = mvcc.Put(keys, &s.ns.state, s, &flotillav1.PutRequest{Key: key, Value: kv.GetValue(), Lease: kv.GetLease()})
	return len(kv.GetValue()) / costBytes, err
}
