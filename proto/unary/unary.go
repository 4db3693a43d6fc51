// Package unary makes the calls of one request and one response for the generated clients of Connect.
//
// connect.Client is generic, and Go compiles all of it, with all kinds of streams, anew for each pair of messages. For the
// hundred calls of this API that is a sixth of the program, and a tenth of the time of its build. Here all of them share one
// connect.Client, whose message holds any other. Interceptors see the messages themselves; a codec gets the holder to decode into,
// which is a proto.Message.
package unary

import (
	"context"
	"fmt"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
)

// A Client calls one procedure.
type Client struct {
	shared *connect.Client[holder, holder]
}

type holder struct{ proto.Message }

// NewClient is connect.NewClient for a procedure that answers with the type of response, which may be a nil pointer.
func NewClient(response proto.Message, httpClient connect.HTTPClient, url string, options ...connect.ClientOption) *Client {
	kind := response.ProtoReflect().Type()
	return &Client{connect.NewClient[holder, holder](httpClient, url,
		connect.WithInterceptors(connect.UnaryInterceptorFunc(outermost)),
		connect.WithClientOptions(options...),
		connect.WithInterceptors(connect.UnaryInterceptorFunc(innermost)),
		connect.WithResponseInitializer(func(_ connect.Spec, message any) error {
			if h, ok := message.(*holder); ok {
				h.Message = kind.New().Interface()
			}
			return nil
		}),
	)}
}

// Call sends a request, and returns its response.
func Call[Response any](ctx context.Context, c *Client, request proto.Message) (*Response, error) {
	message, err := c.call(ctx, request)
	if err != nil {
		return nil, err
	}
	response, ok := message.(*Response)
	if !ok {
		return nil, unexpected(message)
	}
	return response, nil
}

func (c *Client) call(ctx context.Context, request proto.Message) (any, error) {
	response, err := c.shared.CallUnary(ctx, connect.NewRequest(&holder{request}))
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
func outermost(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, request connect.AnyRequest) (connect.AnyResponse, error) {
		response, err := next(ctx, openRequest{request})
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
func innermost(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, request connect.AnyRequest) (connect.AnyResponse, error) {
		response, err := next(ctx, request)
		if err != nil {
			return nil, err
		}
		return openResponse{response}, nil
	}
}

type openRequest struct{ connect.AnyRequest }

func (r openRequest) Any() any { return held(r.AnyRequest.Any()) }

type openResponse struct{ connect.AnyResponse }

func (r openResponse) Any() any { return held(r.AnyResponse.Any()) }

func held(message any) any {
	if h, ok := message.(*holder); ok {
		return h.Message
	}
	return message
}
