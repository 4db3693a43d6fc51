package connectapi

import (
	"context"
	"net/http"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/flotillakv/flotilla/gateway/route"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A message is one whose type only the schema of its method tells.
type message struct{ proto.Message }

// serveRequests serves each method whose request has a row in the table of operations: it passes the request on. So an
// operation needs no handler of its own. Get and Put have one all the same, which spares the most frequent ones reflection.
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
			answer, err := route.Do[proto.Message](ctx, kv, request)
			if err != nil {
				return nil, err
			}
			return &message{answerOf(method, answer)}, nil
		}, connect.WithSchema(method), connect.WithIdempotency(connect.IdempotencyLevel(level.GetIdempotencyLevel())),
			connect.WithRequestInitializer(func(_ connect.Spec, into any) error {
				if m, ok := into.(*message); ok {
					m.Message = op.Request()
				}
				return nil
			}), options))
	}
}

// answerOf is an answer as a method returns it. Some return less than the operation does, such as AwaitLock, which says
// nothing of the token that its caller knows.
func answerOf(method protoreflect.MethodDescriptor, answer proto.Message) proto.Message {
	all := answer.ProtoReflect()
	if all.Descriptor() == method.Output() {
		return answer
	}
	kind, err := protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())
	if err != nil {
		return answer // it is built in, as its method is
	}
	part := kind.New()
	for i := range method.Output().Fields().Len() {
		field := method.Output().Fields().Get(i)
		part.Set(field, all.Get(all.Descriptor().Fields().ByName(field.Name())))
	}
	return part.Interface()
}
