// Package unary makes the calls of one request and one response for the generated clients of Connect.
//
// connect.Client is generic, and Go compiles all of it, with all kinds of streams, anew for each pair of messages. For the
// hundred calls of this API that is a sixth of the program, and a tenth of the time of its build. Here all of them share one
// connect.Client, whose message holds any other. Interceptors get the same requests and responses as from a client of their own
// types. A codec gets the holder to decode into, which is a proto.Message.
package unary

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"sync"
	"unsafe"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
)

// A Client calls one procedure. It is set up by its first call, because most programs call few of the procedures.
type Client[Req, Res any] struct{ shared func() *sharedClient }

type (
	holder       struct{ proto.Message }
	sharedClient = connect.Client[holder, holder]
)

// NewClient is connect.NewClient. Pointers to Req and Res are messages.
func NewClient[Req, Res any](httpClient connect.HTTPClient, url string, options ...connect.ClientOption) *Client[Req, Res] {
	return &Client[Req, Res]{lazyShared((*connect.Request[Req])(nil), (*connect.Response[Res])(nil), httpClient, url, options)}
}

// Call sends a request, and returns its response.
func (c *Client[Req, Res]) Call(ctx context.Context, request proto.Message) (*Res, error) {
	message, err := call(ctx, c.shared(), request)
	if err != nil {
		return nil, err
	}
	response, ok := message.(*Res)
	if !ok {
		return nil, unexpected(message)
	}
	return response, nil
}

// types holds the connect.Request and connect.Response types of a procedure. Reflection takes the place of generic functions, which
// would be compiled for each procedure.
type types struct{ requestType, responseType reflect.Type }

// request returns the same request with the message in place of its holder. Only connect can set the procedure and the peer of a
// request, so they are copied with it: all kinds of Request have the same fields, and differ in what one pointer points to.
func (t types) request(held *connect.Request[holder]) connect.AnyRequest {
	copied := *held
	copied.Msg = nil
	request, _ := withMessage(reflect.NewAt(t.requestType, unsafe.Pointer(&copied)), held.Msg.Message).(connect.AnyRequest) //nolint:gosec // see above
	return request
}

func (t types) response(message proto.Message) connect.AnyResponse {
	response, _ := withMessage(reflect.New(t.responseType), message).(connect.AnyResponse)
	return response
}

// withMessage sets the message of a request or response, unless it has the wrong type, and returns the request or response.
func withMessage(envelope reflect.Value, message proto.Message) any {
	if field := envelope.Elem().FieldByName("Msg"); field.Type() == reflect.TypeOf(message) {
		field.Set(reflect.ValueOf(message))
	}
	return envelope.Interface()
}

func lazyShared(request connect.AnyRequest, response connect.AnyResponse, httpClient connect.HTTPClient, url string, options []connect.ClientOption) func() *sharedClient {
	return sync.OnceValue(func() *sharedClient { return newShared(request, response, httpClient, url, options) })
}

// newShared uses only the types of request and response, which can be nil pointers.
func newShared(request connect.AnyRequest, response connect.AnyResponse, httpClient connect.HTTPClient, url string, options []connect.ClientOption) *sharedClient {
	t := types{reflect.TypeOf(request).Elem(), reflect.TypeOf(response).Elem()}
	messageType := reflect.TypeOf(t.response(nil).Any()).Elem()
	return connect.NewClient[holder, holder](httpClient, url,
		connect.WithInterceptors(connect.UnaryInterceptorFunc(t.outermost)),
		connect.WithClientOptions(options...),
		connect.WithInterceptors(connect.UnaryInterceptorFunc(t.innermost)),
		connect.WithResponseInitializer(func(_ connect.Spec, message any) error {
			if h, ok := message.(*holder); ok {
				h.Message, _ = reflect.TypeAssert[proto.Message](reflect.New(messageType))
			}
			return nil
		}),
	)
}

func call(ctx context.Context, shared *sharedClient, request proto.Message) (any, error) {
	response, err := shared.CallUnary(ctx, connect.NewRequest(&holder{request}))
	if err != nil {
		return nil, err
	}
	return response.Msg.Message, nil
}

// unexpected is the error for an interceptor that has answered with something else.
func unexpected(message any) error {
	return connect.NewError(connect.CodeInternal, fmt.Errorf("unexpected client response type %T", message))
}

// outermost takes the request out of its holder, and puts the response into one.
func (t types) outermost(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, request connect.AnyRequest) (connect.AnyResponse, error) {
		if held, ok := request.(*connect.Request[holder]); ok {
			request = t.request(held)
		}
		response, err := next(ctx, request)
		if err != nil {
			return nil, err
		}
		if response == nil {
			return nil, unexpected(response)
		}
		message, ok := response.Any().(proto.Message)
		if !ok {
			return nil, unexpected(response.Any())
		}
		return connect.NewResponse(&holder{message}), nil // callers get the headers from their context
	}
}

// innermost takes the response out of the holder that it was decoded into.
func (t types) innermost(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, request connect.AnyRequest) (connect.AnyResponse, error) {
		answer, err := next(ctx, request)
		held, ok := answer.(*connect.Response[holder])
		if err != nil || !ok {
			return answer, err
		}
		response := t.response(held.Msg.Message)
		maps.Copy(response.Header(), held.Header())
		maps.Copy(response.Trailer(), held.Trailer())
		return response, nil
	}
}
