package admin

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/backups"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

const (
	// packedMax is how many tenants or namespaces one call reads.
	packedMax = 1000
	// packedNameBytesMax is longer than any TENANT/NAMESPACE.
	packedNameBytesMax = 256
)

// decodeOpaque decodes a value from an earlier response.
func decodeOpaque[M proto.Message](field string, encoded []byte, into M) (M, error) {
	if proto.Unmarshal(encoded, into) != nil {
		return into, &mvcc.InvalidError{Field: field, Message: "is not a value that this cluster returned"}
	}
	return into, nil
}

// MarkCluster implements AdminService.
func (h *operatorHandler) MarkCluster(ctx context.Context, req *adminv1.MarkClusterRequest) (*adminv1.MarkClusterResponse, error) {
	since, err := decodeOpaque("since", req.GetSince(), &internalv1.ClusterMark{})
	if err != nil {
		return nil, err
	}
	response := &adminv1.MarkClusterResponse{}
	if response.Namespaces, err = h.catalog.CountNamespaces(ctx); err != nil || response.GetNamespaces() < req.GetNamespacesMin() {
		return response, err
	}
	mark, goesOn, err := h.catalog.SetMark(ctx, since)
	if err != nil {
		return nil, err
	}
	response.GoesOn, response.UnreachedShards = goesOn, mark.GetUnreached()
	response.Mark, err = encodeState(mark)
	return response, err
}

// ListChanged implements AdminService.
func (h *operatorHandler) ListChanged(ctx context.Context, req *adminv1.ListChangedRequest) (*adminv1.ListChangedResponse, error) {
	since, badSince := decodeOpaque("since", req.GetSince(), &internalv1.ClusterMark{})
	mark, badMark := decodeOpaque("mark", req.GetMark(), &internalv1.ClusterMark{})
	from, badFrom := decodeOpaque("page_token", req.GetPageToken(), &internalv1.ChangedPlace{})
	if err := cmp.Or(badSince, badMark, badFrom); err != nil {
		return nil, err
	}
	names, next, err := h.catalog.Changed(ctx, since, mark, from)
	if err != nil {
		return nil, err
	}
	token, err := encodeState(next)
	return &adminv1.ListChangedResponse{Names: names, NextPageToken: token}, err
}

// ReadPacked implements AdminService.
func (h *operatorHandler) ReadPacked(ctx context.Context, req *adminv1.ReadPackedRequest) (*adminv1.ReadPackedResponse, error) {
	mark, err := decodeOpaque("mark", req.GetMark(), &internalv1.ClusterMark{})
	if err != nil {
		return nil, err
	}
	s := backups.Selection{Names: req.GetNames(), After: req.GetAfter(), Limit: uint64(min(cmp.Or(req.GetLimit(), packedMax), packedMax))}
	if len(s.Names) > packedMax {
		return nil, &mvcc.TooLargeError{Limit: "names", Value: uint64(len(s.Names)), Max: packedMax}
	}
	for _, name := range append([]string{s.After}, s.Names...) {
		if len(name) > packedNameBytesMax {
			return nil, &mvcc.InvalidError{Field: "names", Message: fmt.Sprintf("must be at most %d bytes each", packedNameBytesMax)}
		}
	}
	response := &adminv1.ReadPackedResponse{}
	if req.GetNamespaces() {
		response.Records, err = h.packNamespaces(ctx, mark, s)
	} else {
		response.Records, err = h.packTenants(ctx, mark, s)
	}
	return response, err
}

func (h *operatorHandler) packTenants(ctx context.Context, mark *internalv1.ClusterMark, s backups.Selection) ([]*adminv1.Packed, error) {
	list, err := h.catalog.PackTenants(ctx, mark, s)
	if err != nil {
		return nil, err
	}
	records := make([]*adminv1.Packed, len(list))
	for i, t := range list {
		records[i] = &adminv1.Packed{Name: t.Name, Gone: t.State == nil, Restoring: t.Restoring}
		if records[i].State, err = encodeState(t.State); err != nil {
			return nil, err
		}
	}
	return records, nil
}

func (h *operatorHandler) packNamespaces(ctx context.Context, mark *internalv1.ClusterMark, s backups.Selection) ([]*adminv1.Packed, error) {
	list, err := h.catalog.PackNamespaces(ctx, mark, s)
	if err != nil {
		return nil, err
	}
	records := make([]*adminv1.Packed, len(list))
	for i, ns := range list {
		r := &adminv1.Packed{Name: ns.Name, Gone: ns.State == nil, Unreached: ns.Unreached}
		if records[i] = r; r.GetGone() {
			continue
		}
		counters := ns.State.GetState()
		if r.Source = sourceOf(ns.State); counters == nil {
			r.Alone = !ns.Unreached
			continue
		}
		r.Rows, r.Time, r.Revision, r.Keys = ns.Rows, timeOf(ns.State.GetTimeMs()), counters.GetRevision(), counters.GetKeys()
		r.Moments = momentsOf(ns.Ages, counters)
		if r.State, err = encodeState(ns.State); err != nil {
			return nil, err
		}
	}
	return records, nil
}

// sourceOf is the same in all backups of a namespace, and in no other.
func sourceOf(state *internalv1.BackupState) string {
	return fmt.Sprintf("%s/%d", state.GetClusterId(), state.GetNamespaceId())
}

// momentsOf returns a namespace's revision times from some of its rows and its counters, which may be nil.
func momentsOf(rows []*internalv1.MovedRow, counters *internalv1.NamespaceState) (list []*adminv1.Moment) {
	for _, row := range rows {
		for _, m := range machine.MomentsOf(row) {
			list = append(list, &adminv1.Moment{Time: timeOf(m.TimeMS), Revision: uint64(m.Revision)})
		}
	}
	if wrote := counters.GetWroteMs(); wrote > 0 {
		list = append(list, &adminv1.Moment{Time: timeOf(wrote), Revision: counters.GetRevision()})
	}
	return list
}
