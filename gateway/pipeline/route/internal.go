package route

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// DoInternal is Do for a procedure.Internal operation. It fails if the request's namespace no longer has the given ID.
// If fingerprint is not nil, retries are compared by it instead of by the request, which may then differ.
func DoInternal[A proto.Message](ctx context.Context, e *Executor, namespace tenancy.NamespaceID, req Request, fingerprint []byte) (A, error) {
	came := shards.Now()
	a, err := e.admit(ctx, machine.InternalOp(req), req, meter.Request{Count: 1})
	a.timing.came, a.pinned = came, true
	if err == nil && a.route.Namespace != namespace {
		err = errReplaced
	}
	if a.command.GetCompared() {
		a.command.Asked = fingerprint
	}
	_, response, err := e.complete(ctx, req, &a, err)
	return as[A](response, err)
}
