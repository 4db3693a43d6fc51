package unary

import (
	"context"
	"errors"
	"net/http/httptest"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

type (
	text   = wrapperspb.StringValue
	number = wrapperspb.Int64Value
)

// serveLength answers a text with its length, and a header with itself.
func serveLength(t *testing.T) func(options ...connect.ClientOption) *Client {
	t.Helper()
	server := httptest.NewUnstartedServer(connect.NewUnaryHandler("/test.Service/Length", func(_ context.Context, r *connect.Request[text]) (*connect.Response[number], error) {
		if r.Msg.GetValue() == "" {
			return nil, connect.NewError(connect.CodeInvalidArgument, errors.New("it is empty"))
		}
		response := connect.NewResponse(wrapperspb.Int64(int64(len(r.Msg.GetValue()))))
		response.Header().Set("Echo", r.Header().Get("Echo"))
		return response, nil
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	return func(options ...connect.ClientOption) *Client {
		return NewClient((*number)(nil), server.Client(), server.URL+"/test.Service/Length", options...)
	}
}

func TestCallsInEachProtocol(t *testing.T) {
	t.Parallel()
	client := serveLength(t)
	for name, option := range map[string]connect.ClientOption{
		"connect": connect.WithSendGzip(), "json": connect.WithProtoJSON(), "grpc": connect.WithGRPC(), "grpc-web": connect.WithGRPCWeb(),
	} {
		ctx, call := connect.NewClientContext(t.Context())
		call.RequestHeader().Set("Echo", name)
		length, err := Call[number](ctx, client(option), wrapperspb.String("four"))
		require.NoError(t, err, name)
		require.EqualValues(t, 4, length.GetValue(), name)
		require.Equal(t, name, call.ResponseHeader().Get("Echo"))
		length, err = Call[number](t.Context(), client(option), (*text)(nil))
		require.Nil(t, length)
		require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(err), name)
	}
}

func TestInterceptorsSeeTheMessagesThemselves(t *testing.T) {
	t.Parallel()
	client := serveLength(t)
	through := func(do func(context.Context, connect.AnyRequest, connect.UnaryFunc) (connect.AnyResponse, error)) (*number, error) {
		return Call[number](t.Context(), client(connect.WithInterceptors(connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
			return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) { return do(ctx, r, next) }
		}))), wrapperspb.String("four"))
	}
	length, err := through(func(ctx context.Context, r connect.AnyRequest, next connect.UnaryFunc) (connect.AnyResponse, error) {
		require.Equal(t, "/test.Service/Length", r.Spec().Procedure)
		request, ok := r.Any().(*text)
		require.True(t, ok)
		request.Value += "teen"
		r.Header().Set("Echo", "hello")
		response, err := next(ctx, r)
		require.NoError(t, err)
		require.IsType(t, &number{}, response.Any())
		require.Equal(t, "hello", response.Header().Get("Echo"))
		return response, nil
	})
	require.NoError(t, err)
	require.EqualValues(t, 8, length.GetValue())

	answers := func(response connect.AnyResponse) func(context.Context, connect.AnyRequest, connect.UnaryFunc) (connect.AnyResponse, error) {
		return func(context.Context, connect.AnyRequest, connect.UnaryFunc) (connect.AnyResponse, error) {
			return response, nil
		}
	}
	length, err = through(answers(connect.NewResponse(wrapperspb.Int64(7))))
	require.NoError(t, err)
	require.EqualValues(t, 7, length.GetValue())
	for _, wrong := range []connect.AnyResponse{connect.NewResponse(wrapperspb.String("seven")), connect.NewResponse(new(int)), nil} {
		_, err = through(answers(wrong))
		require.Equal(t, connect.CodeInternal, connect.CodeOf(err))
	}
}
