package connectapi

import (
	"context"
	"net/http"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// message wraps a request or response whose type is chosen at run time.
type message struct{ proto.Message }

// serveRequests registers a generic handler for each method in the operation table. Get and Put, the most
// frequent methods, have their own handlers to avoid reflection.
func serveRequests(mux *http.ServeMux, kv *route.Executor, options connect.HandlerOption) {
	ops := make(map[protoreflect.FullName]*procedure.Op)
	for _, op := range machine.Requests() {
		ops[op.Request().ProtoReflect().Descriptor().FullName()] = op
	}
	for path, method := range procedures(isUnary) {
		op := ops[method.Input().FullName()]
		if op == nil || path == flotillav1connect.KVServiceGetProcedure || path == flotillav1connect.KVServicePutProcedure {
			continue
		}
		level, _ := method.Options().(*descriptorpb.MethodOptions)
		mux.Handle(path, connect.NewUnaryHandlerSimple(path, func(ctx context.Context, req *message) (*message, error) {
			request, _ := req.Message.(route.Request)
			response, err := route.Do[proto.Message](ctx, kv, request)
			if err != nil {
				return nil, err
			}
			return &message{outputOf(method, response)}, nil
		}, connect.WithSchema(method), connect.WithIdempotency(connect.IdempotencyLevel(level.GetIdempotencyLevel())),
			connect.WithRequestInitializer(func(_ connect.Spec, into any) error {
				if m, ok := into.(*message); ok {
					m.Message = op.Request()
				}
				return nil
			}), options))
	}
}

// outputOf converts an operation's response to the method's output type, which may have fewer fields. For
// example, AwaitLock omits the token that its caller already has.
func outputOf(method protoreflect.MethodDescriptor, response proto.Message) proto.Message {
	all := response.ProtoReflect()
	if all.Descriptor() == method.Output() {
		return response
	}
	kind, err := protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())
	if err != nil {
		return response // unreachable: the type is compiled in
	}
	part := kind.New()
	for i := range method.Output().Fields().Len() {
		field := method.Output().Fields().Get(i)
		part.Set(field, all.Get(all.Descriptor().Fields().ByName(field.Name())))
	}
	return part.Interface()
}
