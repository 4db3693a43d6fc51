package machine

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// requestIndex finds the responses that are stored for retries. The responses are on disk, and only their positions are in
// memory. All responses of a log entry are stored in one row, so a group commit writes only one additional row.
//
// When the shard has too many responses, it evicts from the tenant that has the most, and there the oldest responses of the namespace
// that has the most. A tenant that uses less than an equal share therefore loses none. request_evicted.go explains how a retry is recognized after that. An evicted
// response can be in the same row as live responses, so it is not deleted immediately. Two invariants cover this:
//
// I1: a response counts as evicted if its row is deleted, or if it comes before the position in its namespace's state row
// (answers_forgotten_index and answers_forgotten).
//
// I2: a row is deleted when its last live response is evicted. While more than half of the shard's stored bytes are evicted, rows
// that consist mostly of evicted responses are rewritten without them. This is called cutting a row.
//
// Because of I1, the index can be rebuilt from the rows. Storing the eviction position costs little, because a namespace that is
// being written stores its state row anyway. Because of I2, the disk space is proportional to the live responses of the last ten
// minutes. A cut removes most of a row, so few responses are written twice.
type requestIndex struct {
	responseLists
	entries keptEntries
	max     int // the maximum number of stored responses
	// key is the hash key for the current entry's requests.
	key     uint64
	pending pendingAnswers
	row     []byte // a reused encoding buffer
	whole   wholeGroups
}

func newRequestIndex(max int) *requestIndex {
	return &requestIndex{responseLists: newResponseLists(), max: max}
}

// find returns the stored response for a request ID, or nil if there is none. It returns an error if the ID was used for a
// different request. It also returns an error if the caller's permissions differ, because the caller might not have been allowed
// to make the original request.
func (r *requestIndex) find(rows Rows, asked *asked) (proto.Message, error) {
	if a := r.pending.byDigest[asked.digest]; a != nil {
		return asked.answer(a, r.key)
	}
	number := r.numbers.get(asked.digest, &r.answers)
	if number == noAnswer {
		return nil, nil
	}

	entry := r.answers.at(number).entry
	value, err := readAnswers(rows, entry)
	if err != nil {
		return nil, err
	}

	var row internalv1.RequestAnswers
	if err := proto.Unmarshal(value, &row); err != nil {
		return nil, fmt.Errorf("decode a stored response: %w", err)
	}
	for _, group := range groupsOf(&row) {
		for _, a := range group.GetAnswers() {
			if requestDigest(a.GetDigest()) == asked.digest {
				return asked.answer(a, row.GetKey())
			}
		}
	}
	return nil, fmt.Errorf("a stored response of entry %d is missing", entry)
}

// applied reports whether the request with the given digest is known to have been applied, which is the case while its
// response is stored.
func (r *requestIndex) applied(digest requestDigest) bool {
	return r.pending.byDigest[digest] != nil || r.numbers.get(digest, &r.answers) != noAnswer
}

// keep stores the response to a request in the current log entry, so that a retry gets the same response.
//
// It returns the approximate size of the stored response.
func (r *requestIndex) keep(ns tenancy.NamespaceID, asked *asked, revision mvcc.Revision, response proto.Message) (bytes int) {
	a := r.pending.encode(asked.digest, response)
	a.Kind, a.Revision, a.Request, a.Writable = uint32(asked.kind), uint64(revision), asked.hash(r.key), asked.writable
	a.Group = asked.group
	r.pending.add(ns, a)
	return mvcc.RowOverheadBytes + len(a.GetDigest()) + len(a.GetResponse())
}

// adopt stores a response that moved here with its namespace, and restarts its retention.
func (r *requestIndex) adopt(ns tenancy.NamespaceID, answer *internalv1.RequestAnswer) {
	digest := requestDigest(answer.GetDigest())
	// The response may still be stored here if the namespace recently moved away from this shard and is now moving back.
	if !r.applied(digest) {
		r.pending.add(ns, answer)
	}
}

// storeAnswers stores the responses of the current log entry, and evicts old responses. It evicts from the namespace that has the
// most.
func (m *Machine) storeAnswers(b Batch, index uint64) error {
	r, now := m.requests, m.moment()
	if len(r.pending.list) == 0 {
		return nil
	}
	row, outlivedMax := m.pendingRow(now), math.MaxInt
	for _, group := range row.GetNamespaces() {
		tenant, err := m.tenantOf(b, tenancy.NamespaceID(group.GetNamespaceId()))
		if err != nil {
			return err
		}
		group.Tenant = uint64(tenant)
	}
	if !m.predatesFairAnswers() {
		outlivedMax = answersOutlivedMax
	}

	var err error
	if r.row, err = wire.Append(r.row[:0], row); err != nil {
		return fmt.Errorf("encode stored responses: %w", err)
	}
	if err := writeAnswers(b, index, r.row); err != nil {
		return err
	}

	r.admit(index, row, nil)
	r.pending.reset()
	if err := r.forgetOutlived(b, now, outlivedMax); err != nil {
		return err
	}

	for e := (eviction{m: m, b: b}); r.count > r.max; {
		one, most := r.most()
		most = min(most, r.count-r.max)
		if !m.predatesEvictedRequests() && one.ns != shardRows {
			if err := e.record(one, most); err != nil {
				return err
			}
		}
		if err := r.evict(b, m.namespaces, one, most); err != nil {
			return err
		}
	}
	return nil
}

// pendingRow builds the row of the current entry's responses.
func (m *Machine) pendingRow(now moment) *internalv1.RequestAnswers {
	r, row := m.requests, &internalv1.RequestAnswers{ClockMs: max(now.clockMS, 1)}
	if m.predatesReversibleTime() {
		row.ClockMs, row.TimeMs = 0, now.timeMS
	}
	if slices.ContainsFunc(r.pending.list, func(p pendingAnswer) bool { return p.answer.GetRequest() != 0 }) {
		row.Key = r.key
	}

	if m.predatesFairAnswers() {
		row.Answers = r.ungroupedAnswers()
		return row
	}

	groups := make(map[tenancy.NamespaceID]*internalv1.NamespaceAnswers)
	for _, p := range r.pending.list {
		group := groups[p.ns]
		if group == nil {
			group = &internalv1.NamespaceAnswers{NamespaceId: uint64(p.ns)}
			groups[p.ns] = group
			row.Namespaces = append(row.Namespaces, group)
		}
		group.Answers = append(group.Answers, p.answer)
	}
	return row
}

// admit adds the responses in a log entry's row to the index, except for those that are already evicted. The entry must be newer
// than all entries in the index.
func (r *requestIndex) admit(entry uint64, row *internalv1.RequestAnswers, forgotten map[tenancy.NamespaceID]forgottenAnswers) {
	r.numbers.seedOnce(cmp.Or(r.key, row.GetKey()), &r.answers)
	e := keptEntry{index: entry, atMS: row.GetTimeMs() + row.GetClockMs(), byClock: row.GetClockMs() != 0}
	for _, group := range groupsOf(row) {
		ns, answers := tenancy.NamespaceID(group.GetNamespaceId()), group.GetAnswers()
		for _, a := range answers {
			e.stored += answerBytes(a)
		}
		f, place := forgotten[ns], group.GetFirst()
		switch {
		case entry < f.entry:
			continue
		case entry == f.entry:
			gone := min(f.upTo-place, uint64(len(answers)))
			answers, place = answers[gone:], place+gone
		}

		if len(answers) == 0 {
			continue
		}
		one := r.of(ns, TenantKey(group.GetTenant()))
		if one.count == 0 {
			one.forgotten = place
		}

		for _, a := range answers {
			bytes := answerBytes(a)
			e.kept += bytes
			r.add(one, keptAnswer{digest: requestDigest(a.GetDigest()), group: a.GetGroup(), entry: entry, bytes: uint32(bytes)})
		}
		r.moved(one)
		e.responseLists = append(e.responseLists, one)
	}
	r.entries.push(e)
}

// forgetOutlived evicts expired responses, one log entry at a time and oldest first. It stops once it has evicted at least the
// given number of responses.
func (r *requestIndex) forgetOutlived(b Batch, now moment, most int) error {
	for before := r.count; before-r.count < most; {
		e := r.entries.oldest()
		if e == nil || !e.outlived(now) {
			return nil
		}
		for _, one := range e.responseLists {
			if r.has(one, e.index) {
				r.forget(one, math.MaxInt)
			}
		}
		if err := dropAnswers(b, e.index); err != nil {
			return err
		}
		r.entries.remove(e)
	}
	return nil
}

// evict evicts at most the given number of a namespace's oldest responses, all from one log entry.
func (r *requestIndex) evict(b Batch, namespaces *namespaceCache, one *responseList, most int) error {
	// A partial eviction is recorded in the namespace's state. Responses that were stored below feature level 3 have no
	// namespace, so their whole row is evicted instead.
	if one.ns == shardRows {
		most = math.MaxInt
	}
	forgotten, bytes := r.forget(one, most)
	e := r.entries.find(forgotten.entry)
	cut := r.entries.forget(e, bytes)
	if e.kept == 0 {
		r.entries.remove(e)
		return dropAnswers(b, forgotten.entry)
	}
	ns, err := namespaces.get(b, one.ns)
	if err != nil {
		return err
	}
	ns.forgotten = forgotten
	namespaces.touch(ns)
	if cut {
		return r.cut(b, e)
	}
	return nil
}

// cut rewrites an entry's row without its evicted responses.
func (r *requestIndex) cut(b Batch, e *keptEntry) error {
	value, err := readAnswers(b, e.index)
	if err != nil {
		return err
	}
	r.row, err = cutAnswers(r.row[:0], value, func(ns tenancy.NamespaceID) (uint64, bool) { return r.firstOf(ns, e.index) })
	if err != nil {
		return fmt.Errorf("entry %d: %w", e.index, err)
	}
	var kept []*responseList // a new slice, so that the larger old one can be freed
	for _, one := range e.responseLists {
		if r.has(one, e.index) {
			kept = append(kept, one)
		}
	}
	e.responseLists = kept
	r.entries.cut(e)
	return writeAnswers(b, e.index, r.row)
}
