package machine

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// ShortenedNamespacesMax is the number of namespaces that one CompactAged command can name.
	ShortenedNamespacesMax = 64
	// searchedBuckets is the number of rows of TableAges that revisionAt reads. It covers the shortest history and its neighbors.
	searchedBuckets = 5
)

// shortenHistory compacts the namespaces that a command names to their revision at req.BeforeMs, ahead of their retention. It also
// completes what their sizes lack, which is the tenant and the history from before feature level 13.
func (m *Machine) shortenHistory(b Batch, req *internalv1.CompactAged) (proto.Message, error) {
	if n := len(req.GetNamespaces()); n > ShortenedNamespacesMax {
		return nil, &mvcc.TooLargeError{Limit: "namespaces", Value: uint64(n), Max: ShortenedNamespacesMax}
	}
	response := &internalv1.CompactAgedResponse{}
	for _, named := range req.GetNamespaces() {
		m.maintained = tenancy.NamespaceID(named.GetNamespaceId())
		m.meter.Rows += namespaceUpkeepRows + searchedBuckets
		ns, err := m.namespaces.get(b, m.maintained)
		if err != nil {
			return nil, err
		}
		if ns.epoch == 0 || !ns.here() || ns.quarantined {
			continue
		}
		if err := m.learnTenant(b, ns, TenantKey(named.GetTenant())); err != nil {
			return nil, err
		}
		if err := m.countHistory(b, ns, ns.state.Revision); err != nil {
			return nil, err
		}
		revision, err := revisionAt(b, ns, req.GetBeforeMs())
		if err != nil {
			return nil, err
		}
		if _, err := mvcc.Compact(&ns.state, &flotillav1.CompactRequest{Revision: uint64(revision)}); mvcc.IsRefusal(err) {
			continue // the namespace has no history that old
		} else if err != nil {
			return nil, err
		}
		ns.shortenedMS = req.GetBeforeMs()
		m.namespaces.touch(ns)
		if err := m.listPurge(b, ns.id); err != nil {
			return nil, err
		}
		response.Compacted++
	}
	m.maintained = 0
	return response, nil
}

// revisionAt returns a revision that a namespace had reached at the given time, or 0 if it finds none. See noteMoment.
func revisionAt(rows Rows, ns *namespace, atMS uint64) (found mvcc.Revision, err error) {
	if atMS < AgeBucketMS {
		return 0, nil
	}
	if ns.wroteMS != 0 && ns.wroteMS <= atMS {
		return ns.state.Revision, nil
	}
	first := atMS/AgeBucketMS - 1 + ns.agedIn() - ns.ageBucket
	for bucket := first; bucket < first+searchedBuckets; bucket++ {
		row, _, err := rows.Row(TableAges, shardRows, AppendAgeKey(nil, bucket, ns.id))
		if err != nil {
			return 0, fmt.Errorf("read the age of revisions: %w", err)
		}
		for _, moment := range momentsIn(row) {
			if moment.TimeMS <= atMS {
				found = max(found, moment.Revision)
			}
		}
	}
	return found, nil
}
