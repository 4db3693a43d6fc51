package route

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// RangeStream reads a range of any size at one revision, part by part.
func (e *Executor) RangeStream(ctx context.Context, req *flotillav1.RangeRequest, send func(*flotillav1.RangeResponse) error) error {
	if req.GetCountOnly() || req.GetSortTarget() > flotillav1.SortTarget_SORT_TARGET_KEY {
		return &mvcc.InvalidError{Field: "range", Message: "a streamed range cannot be counted or sorted: use Range"}
	}
	return e.Pages(ctx, req, send)
}

// Pages reads or counts a range in key order at one revision, until the range or its limit ends. It modifies req.
// If the revision is compacted between pages, it returns *mvcc.CompactedError. All pages count as one request,
// and those after the first are paced by the tenant's byte rate.
func (e *Executor) Pages(ctx context.Context, req *flotillav1.RangeRequest, send func(*flotillav1.RangeResponse) error) error {
	ctx, _ = meter.WithCall(ctx)
	for first := true; ; first = false {
		if !first {
			if err := e.pace(ctx); err != nil {
				return err
			}
		}
		response, err := Do[*flotillav1.RangeResponse](ctx, e, proto.CloneOf(req))
		if _, behind := errors.AsType[*mvcc.FutureRevisionError](err); behind && !first && req.GetSerializable() {
			req.Serializable = false // a more recent replica served the first page
			continue
		}
		if err != nil {
			return err
		}
		if err := send(response); err != nil || !response.GetMore() {
			return err
		}
		if req.GetLimit() != 0 {
			req.Limit -= uint64(len(response.GetKvs()))
			if req.GetLimit() == 0 {
				return nil
			}
		}
		continueAt(req, response.GetNextKey(), response.GetReadRevision())
	}
}

// pace waits until the tenant is within its byte rate.
func (e *Executor) pace(ctx context.Context) error {
	principal, ok := tenancy.FromContext(ctx)
	if !ok {
		return tenancy.ErrUnauthenticated
	}
	return e.meter.Pace(ctx, principal)
}

// continueAt advances a range to its next page, at the revision of the first.
func continueAt(req *flotillav1.RangeRequest, next []byte, revision uint64) {
	if req.GetKeys() == nil {
		req.Keys = &flotillav1.KeyRange{}
	}
	if req.GetDescending() {
		req.Keys.End = next
	} else {
		req.Keys.Start = next
	}
	req.Revision = revision
	req.CountTotal = false // the first page has already counted the total
}
