package unary

import (
	"context"
	"errors"
	"net/http/httptest"
	"reflect"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

type (
	text   = wrapperspb.StringValue
	number = wrapperspb.Int64Value
)

// serveLength starts a server that responds with the length of the request's text, and echoes the request's Echo header.
func serveLength(t *testing.T) func(options ...connect.ClientOption) *Client[text, number] {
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
	return func(options ...connect.ClientOption) *Client[text, number] {
		return NewClient[text, number](server.Client(), server.URL+"/test.Service/Length", options...)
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
		length, err := client(option).Call(ctx, wrapperspb.String("four"))
		require.NoError(t, err, name)
		require.EqualValues(t, 4, length.GetValue(), name)
		require.Equal(t, name, call.ResponseHeader().Get("Echo"))
		length, err = client(option).Call(t.Context(), (*text)(nil))
		require.Nil(t, length)
		require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(err), name)
	}
}

func TestInterceptorsSeeTheConcreteRequestAndResponseTypes(t *testing.T) {
	t.Parallel()
	client := serveLength(t)
	through := func(do func(context.Context, connect.AnyRequest, connect.UnaryFunc) (connect.AnyResponse, error)) (*number, error) {
		return client(connect.WithInterceptors(connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
			return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) { return do(ctx, r, next) }
		}))).Call(t.Context(), wrapperspb.String("four"))
	}
	length, err := through(func(ctx context.Context, r connect.AnyRequest, next connect.UnaryFunc) (connect.AnyResponse, error) {
		require.Equal(t, "/test.Service/Length", r.Spec().Procedure)
		request, ok := r.(*connect.Request[text])
		require.True(t, ok)
		request.Msg.Value += "teen"
		r.Header().Set("Echo", "hello")
		response, err := next(ctx, r)
		require.NoError(t, err)
		require.IsType(t, &connect.Response[number]{}, response)
		require.Equal(t, "POST", r.HTTPMethod())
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

// TestRequestTypesShareOneMemoryLayout checks that connect.Request has the same memory layout for different message types. The requestOf
// function relies on this.
func TestRequestTypesShareOneMemoryLayout(t *testing.T) {
	t.Parallel()
	held, own := reflect.TypeFor[connect.Request[holder]](), reflect.TypeFor[connect.Request[text]]()
	require.Equal(t, held.Size(), own.Size())
	for field := range held.Fields() {
		other := own.FieldByIndex(field.Index)
		require.Equal(t, field.Offset, other.Offset)
		require.True(t, field.Type == other.Type || field.Name == "Msg" && field.Type.Kind() == reflect.Pointer, field.Name)
	}
}
