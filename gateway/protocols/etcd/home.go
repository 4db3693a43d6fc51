package etcd

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// An operator has no namespace. Its gets, puts and deletes go to the tenant whose home prefix, /NAME/, contains the keys.

var errNoHome = status.Error(codes.Unimplemented,
	"flotilla: an operator's request must stay within one user's prefix /NAME/: access one user's keys at a time")

// handleInHome runs an operator's Range, Put or DeleteRange.
func (s *Server) handleInHome(ctx context.Context, req any, handler grpc.UnaryHandler) (any, error) {
	home, err := homeOf(req)
	if err != nil {
		return nil, err
	}
	tenant, err := s.cfg.Catalog.EtcdHome(ctx, home)
	if errors.Is(err, etcdusers.ErrUserNotFound) {
		switch req.(type) {
		case *pb.RangeRequest:
			return &pb.RangeResponse{Header: s.header(&caller{}, 0)}, nil
		case *pb.DeleteRangeRequest:
			return &pb.DeleteRangeResponse{Header: s.header(&caller{}, 0)}, nil
		}
		tenant, err = s.openHome(ctx, home)
	}
	if err != nil {
		return nil, err
	}
	principal, err := s.resolver.auth.ForOperator(ctx, tenant.ID, tenancy.Permissions{{
		Actions: tenancy.ActionRead | tenancy.ActionWrite, Prefix: fmt.Appendf(nil, "/%s/", home),
	}})
	if err != nil {
		return nil, err
	}
	c := &caller{principal: principal, namespace: tenancy.DefaultNamespace}
	if ctx, err = s.resolver.resolveNamespace(tenancy.NewContext(ctx, principal), c); err != nil {
		return nil, err
	}
	defer c.answer.Release()
	ctx, _ = meter.WithCall(ctx)
	deletion, deletes := req.(*pb.DeleteRangeRequest)
	if deletes {
		defer s.cfg.Catalog.ReleaseEtcdTenant(ctx, tenant.ID) // these may be the last keys of a deleted user
	}
	var response any
	if len(deletion.GetRangeEnd()) > 0 {
		response, err = s.deleteInHome(ctx, deletion)
	} else {
		response, err = retryThrottled(ctx, func() (any, error) { return handler(ctx, req) })
	}
	if err == nil {
		err = c.answer.reserve(req, response)
	}
	if err != nil {
		return nil, err
	}
	return c.answer.attach(response), nil
}

// homeOf returns the home that contains all keys of a request.
func homeOf(req any) ([]byte, error) {
	var keys tenancy.Span
	switch r := req.(type) {
	case *pb.RangeRequest:
		keys = spanOf(r.GetKey(), r.GetRangeEnd())
	case *pb.DeleteRangeRequest:
		keys = spanOf(r.GetKey(), r.GetRangeEnd())
	case *pb.PutRequest:
		keys = tenancy.OneKey(r.GetKey())
	}
	home, ok := etcdusers.HomeOf(keys.Start)
	if !ok || len(keys.End) == 0 || bytes.Compare(keys.End, tenancy.KeysWith(keys.Start[:len(home)+2]).End) > 0 {
		return nil, errNoHome
	}
	return home, nil
}

func spanOf(key, end []byte) tenancy.Span {
	keys := oneOrRange(key, end)
	return tenancy.Span{Start: keys.GetStart(), End: keys.GetEnd()}
}

// openHome assigns a tenant to a prefix that has no owner yet.
func (s *Server) openHome(ctx context.Context, home []byte) (*tenants.Tenant, error) {
	if err := checkName("prefix", string(home)); err != nil {
		return nil, err
	}
	if err := s.cfg.Catalog.OpenEtcdHome(ctx, home, s.resolver.namespaces.all()); err != nil {
		return nil, err
	}
	return s.cfg.Catalog.EtcdHome(ctx, home)
}

// deletedAtOnce is how many keys an operator's deletion removes in one revision.
const deletedAtOnce = 10_000

// deleteInHome deletes a range of any size in batches, because Kamaji deletes a whole control plane in one call.
func (s *Server) deleteInHome(ctx context.Context, r *pb.DeleteRangeRequest) (any, error) {
	c, keys := callerFrom(ctx), &kvServer{Server: s}
	var total *pb.DeleteRangeResponse
	part := proto.CloneOf(r)
	for more := true; more; part.Key, part.RangeEnd = part.GetRangeEnd(), r.GetRangeEnd() {
		page, err := retryThrottled(ctx, func() (*flotillav1.RangeResponse, error) {
			return route.Do[*flotillav1.RangeResponse](ctx, s.exec, &flotillav1.RangeRequest{
				Namespace: c.namespace, Keys: keyRange(part.GetKey(), part.GetRangeEnd()), KeysOnly: true, Limit: deletedAtOnce,
			})
		})
		if err == nil && total == nil { // before the first part, because a later one may fail
			err = s.cfg.Catalog.Note(ctx, c.principal.Ref(), c.namespace, fmt.Sprintf("deletion of %s", spanOf(r.GetKey(), r.GetRangeEnd())))
		}
		if err != nil {
			return nil, err
		}
		if more = page.GetMore() && !r.GetPrevKv(); more { // collecting the previous values of all batches would take unbounded memory
			part.RangeEnd = page.GetNextKey()
		}
		deleted, err := retryThrottled(ctx, func() (*pb.DeleteRangeResponse, error) { return keys.DeleteRange(ctx, part) })
		if err != nil {
			return nil, err
		}
		deleted.Deleted += total.GetDeleted()
		total = deleted
	}
	return total, nil
}

// retryThrottled waits for the tenant's rate limits, because tools that copy keys as root do not retry.
func retryThrottled[T any](ctx context.Context, call func() (T, error)) (T, error) {
	for {
		response, err := call()
		told, ok := refusal.Of(err)
		if !ok || told.Reason != flotillav1.Reason_REASON_QUOTA_EXCEEDED || told.RetryAfter <= 0 {
			return response, err
		}
		if !pacing.Sleep(ctx, told.RetryAfter) {
			return response, err
		}
	}
}
