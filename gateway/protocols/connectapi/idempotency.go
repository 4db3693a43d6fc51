package connectapi

import (
	"context"
	"unicode/utf8"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

const idempotencyHeader = "Idempotency-Key"

// useIdempotencyKey gives the header the same meaning as on the plain HTTP routes. Callers, and some HTTP libraries, retry any
// request that has it.
func useIdempotencyKey(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		if key := req.Header().Get(idempotencyHeader); key != "" {
			if err := setRequestID(req.Any(), key); err != nil {
				return nil, err
			}
		}
		return next(ctx, req)
	}
}

// setRequestID keeps a request ID that the message already has.
func setRequestID(request any, key string) error {
	switch request := request.(type) {
	case *flotillav1.CreateAPIKeyRequest, *flotillav1.RotateAPIKeyRequest: // the secret is not stored, so no retry could return it
		return mvcc.Invalid(idempotencyHeader, "is not supported by this call, because a retry would create a second API key")
	case proto.Message:
		fields := request.ProtoReflect()
		id := fields.Descriptor().Fields().ByName("request_id")
		if id == nil || fields.Has(id) {
			return nil
		}
		if !utf8.ValidString(key) {
			return mvcc.Invalid(idempotencyHeader, "must be valid UTF-8")
		}
		fields.Set(id, protoreflect.ValueOfString(key))
	}
	return nil
}
