package machine

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// A busy shard evicts responses from its memory long before they expire. Each eviction leaves a row in the
// response's namespace, so that a retry is still not applied again:
//
//	TableEvicted  namespace  digest (16 B)            -> expiry (8 B) | RequestAnswer
//	TableEvicted  namespace  group (8 B) | kind (1 B) -> expiry (8 B)
//
// request_group.go explains the groups. The tenant's rate limits bound the rows, so no write is rejected to make room. A timer
// deletes the expired rows. The expiry is on the namespace's clock, and is 0 if the row was written before a move had delivered
// that clock.

const (
	expiryBytes = 8
	// evictedTimer starts the name of the timer that sweeps TableEvicted. While a sweep is in progress, the name continues with the
	// time at which it began, and its next key.
	evictedTimer = 1
)

var errBadEvicted = errors.New("the row of an evicted response is malformed")

// findEvicted is like requestIndex.find, for a request that is not in memory.
func (m *Machine) findEvicted(rows Rows, ns *namespace, asked *asked) (proto.Message, error) {
	var missing error // the result if the response has no row
	if asked.group != 0 {
		cached, whole := m.requests.whole.slot(asked.group), wholeGroup{ns.id, asked.group}
		if *cached == whole {
			return nil, nil
		}
		_, forgotten, err := rows.Row(TableEvicted, ns.id, groupKey(asked.group, groupForgotten))
		_, spilled, err2 := rows.Row(TableEvicted, ns.id, groupKey(asked.group, groupSpilled))
		switch {
		case err != nil || err2 != nil:
			return nil, fmt.Errorf("look up a group of request IDs: %w", cmp.Or(err, err2))
		case forgotten:
			missing = ErrForgotten
		case !spilled:
			*cached = whole
			return nil, nil
		}
	}

	row, found, err := rows.Row(TableEvicted, ns.id, asked.digest[:])
	if err != nil {
		return nil, fmt.Errorf("look up an evicted response: %w", err)
	}
	if !found {
		return nil, missing
	}
	var answer internalv1.RequestAnswer
	if len(row) < expiryBytes || proto.Unmarshal(row[expiryBytes:], &answer) != nil {
		return nil, errBadEvicted
	}
	return asked.answer(&answer, 0)
}

// eviction writes the rows for the responses that one log entry evicts.
type eviction struct {
	m *Machine
	b Batch
	// read holds the responses that were read from TableRequests. Namespaces with equal shares take turns to evict one response,
	// and would otherwise read the same row each time.
	read map[entryOfNamespace]*internalv1.NamespaceAnswers
}

type entryOfNamespace struct {
	entry uint64
	ns    tenancy.NamespaceID
}

// record writes the rows for the responses that requestIndex.evict removes with the same arguments.
func (e *eviction) record(one *responseList, most int) error {
	r := e.m.requests
	ns, err := e.m.namespaces.get(e.b, one.ns)
	if err != nil || ns.drop != nil {
		return err
	}
	a := r.answers.at(one.oldest)
	entry, lastGroup, kind := a.entry, uint64(0), byte(groupForgotten)
	if r.entries.find(entry).atMS+groupAgeMinMS > e.m.Clock() {
		kind = groupSpilled
	}
	for i := 0; i < min(most, one.count) && a.entry == entry; i, a = i+1, r.answers.at(a.next) {
		if a.group != 0 && a.group != lastGroup {
			if err := e.markGroup(ns, groupKey(a.group, kind)); err != nil {
				return err
			}
			lastGroup = a.group
		}
		if a.group == 0 || kind == groupSpilled {
			if err := e.spill(ns, entry, one.forgotten+uint64(i)); err != nil {
				return err
			}
		}
	}
	return nil
}

// markGroup writes a group's row, unless the group has one that lasts long enough.
func (e *eviction) markGroup(ns *namespace, key []byte) error {
	row, found, err := e.b.Row(TableEvicted, ns.id, key)
	if err != nil {
		return fmt.Errorf("look up a group of request IDs: %w", err)
	}
	if found && len(row) == expiryBytes && binary.BigEndian.Uint64(row) >= ns.clock(e.m)+answerKeptMS {
		return nil
	}
	return e.m.storeEvicted(e.b, ns, key, nil, groupKeptMS)
}

// spill copies a response to its own row. It takes the response's position among those of its namespace in a log entry.
func (e *eviction) spill(ns *namespace, entry, position uint64) error {
	answers, err := e.answersFrom(entryOfNamespace{entry, ns.id}, position)
	if err != nil {
		return err
	}
	answer := answers.GetAnswers()[position-answers.GetFirst()]
	digest := answer.GetDigest()
	answer.Digest, answer.Group = nil, 0
	value, err := wire.Append(nil, answer)
	if err != nil {
		return fmt.Errorf("encode an evicted response: %w", err)
	}
	// The response keeps its original expiry, which is soon on a shard whose memory is only just full.
	expiry := e.m.requests.entries.find(entry).atMS + answerKeptMS
	return e.m.storeEvicted(e.b, ns, digest, value, min(expiry-min(expiry, e.m.Clock()), answerKeptMS))
}

// answersFrom returns a namespace's responses in a log entry, from at least the given position on.
func (e *eviction) answersFrom(at entryOfNamespace, position uint64) (*internalv1.NamespaceAnswers, error) {
	if answers := e.read[at]; answers != nil {
		return answers, nil
	}
	value, err := readAnswers(e.b, at.entry)
	if err != nil {
		return nil, err
	}
	value, err = cutAnswers(nil, value, func(ns tenancy.NamespaceID) (uint64, bool) { return position, ns == at.ns })
	var row internalv1.RequestAnswers
	if err == nil {
		err = wire.Unmarshal(value, &row)
	}
	if err != nil || len(row.GetNamespaces()) != 1 {
		return nil, fmt.Errorf("entry %d: %w", at.entry, cmp.Or(err, errBadEvicted))
	}
	answers := row.GetNamespaces()[0]
	for _, answer := range answers.GetAnswers() {
		answer.Key = cmp.Or(answer.GetKey(), row.GetKey())
	}
	if e.read == nil {
		e.read = make(map[entryOfNamespace]*internalv1.NamespaceAnswers)
	}
	e.read[at] = answers
	return answers, nil
}

// storeEvicted writes a row of TableEvicted that lasts for at least keptMS.
func (m *Machine) storeEvicted(b Batch, ns *namespace, key, value []byte, keptMS uint64) error {
	if len(key) == groupKeyBytes {
		*m.requests.whole.slot(binary.BigEndian.Uint64(key)) = wholeGroup{}
	}
	b, expiry := m.noting(b), uint64(0)
	if ns.stage() == stageComing {
		ns.evictedUntilMS = 1 // ARRIVE sets the real time, and the timer
		m.namespaces.touch(ns)
	} else if expiry = ns.clock(m) + keptMS; expiry > ns.evictedUntilMS {
		if err := m.alone(b, ns).keepEvictedUntil(expiry); err != nil {
			return err
		}
	}
	if err := b.SetRow(TableEvicted, ns.id, key, slices.Concat(binary.BigEndian.AppendUint64(nil, expiry), value)); err != nil {
		return fmt.Errorf("store an evicted response: %w", err)
	}
	return nil
}

// keepEvictedUntil records a later expiry than that of the namespace's other rows, and sets the timer if there were none.
func (s *scope) keepEvictedUntil(expiry uint64) error {
	first := s.ns.evictedUntilMS == 0
	s.ns.evictedUntilMS = expiry
	s.m.namespaces.touch(s.ns)
	if !first {
		return nil
	}
	return s.sweepEvictedLater()
}

// sweepEvictedLater sets the timer for the next sweep. Its time is rounded, so that it replaces a timer that came with a move.
func (s *scope) sweepEvictedLater() error {
	next := (s.ns.clock(s.m)/answerKeptMS + 1) * answerKeptMS
	return s.setTimer(timer{atMS: next, procedure: keysID, name: []byte{evictedTimer}})
}

// sweepEvicted runs one slice of a sweep, which deletes the expired rows. It takes the rest of the timer's name.
func (s *scope) sweepEvicted(position []byte) error {
	now := s.ns.clock(s.m)
	began, from := now, []byte(nil)
	if len(position) > expiryBytes {
		began, from = binary.BigEndian.Uint64(position), position[expiryBytes:]
	}
	if s.ns.evictedUntilMS == 0 { // the timer came from a backup
		return nil
	}
	expired, undated, next, err := s.scanEvicted(from, now)
	if err != nil {
		return err
	}
	for _, key := range expired {
		s.m.meter.Write(len(key))
		if err := s.batch.DeleteRow(TableEvicted, s.id, key); err != nil {
			return fmt.Errorf("delete an evicted response: %w", err)
		}
	}
	for _, row := range undated {
		s.m.meter.Write(len(row.key) + len(row.value))
		if err := s.m.storeEvicted(s.batch, s.ns, row.key, row.value, answerKeptMS); err != nil {
			return err
		}
	}

	switch {
	case next != nil:
		name := slices.Concat([]byte{evictedTimer}, binary.BigEndian.AppendUint64(nil, began), next)
		return s.setTimer(timer{atMS: now, procedure: keysID, name: name})
	case s.ns.evictedUntilMS >= began:
		return s.sweepEvictedLater()
	default:
		s.ns.evictedUntilMS = 0
		s.m.namespaces.touch(s.ns)
		return nil
	}
}

// evictedRow is a row of TableEvicted without its expiry.
type evictedRow struct{ key, value []byte }

// scanEvicted reads one slice of the table. It returns the key at which the next slice starts, or nil at the end.
func (s *scope) scanEvicted(from []byte, now uint64) (expired [][]byte, undated []evictedRow, next []byte, err error) {
	limit := s.m.meter.Units() + work.SliceUnits/2 // the other half is for the writes
	it := s.batch.Rows(TableEvicted, s.id, from, nil)
	for it.Next() {
		if s.m.meter.Units() >= limit {
			next = bytes.Clone(it.Key())
			break
		}
		value, err := it.Value()
		if err != nil || len(value) < expiryBytes {
			return nil, nil, nil, errJoinClose(it, cmp.Or(err, errBadEvicted))
		}
		s.m.meter.Read(len(value))
		if expiry := binary.BigEndian.Uint64(value); expiry == 0 {
			undated = append(undated, evictedRow{bytes.Clone(it.Key()), bytes.Clone(value[expiryBytes:])})
		} else if expiry < now {
			expired = append(expired, bytes.Clone(it.Key()))
		}
	}
	if err := it.Close(); err != nil {
		return nil, nil, nil, fmt.Errorf("sweep evicted responses: %w", err)
	}
	return expired, undated, next, nil
}
