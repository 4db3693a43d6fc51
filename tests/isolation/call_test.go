package isolation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// The places counter tracks how many source IP addresses have been used to send invalid credentials.
var places atomic.Uint32

// newPlace returns an unused local source address, so that tests are not blocked for repeated authentication failures.
func newPlace() string {
	n := places.Add(1)
	return fmt.Sprintf("127.%d.%d.%d", 1+n>>16&0x7f, n>>8&0xff, n&0xff)
}

func dialer(place string) *net.Dialer {
	if place == "" {
		return &net.Dialer{}
	}
	return &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(place)}}
}

// http2 returns a client with its own connection from the given source address, or from any address if that is "".
func http2(place string) *http.Client {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Client{Transport: &http.Transport{Protocols: protocols, DialContext: dialer(place).DialContext}}
}

// answer is a call's first response or its error.
type answer struct {
	message protoreflect.Message
	err     error
}

// A caller can invoke any RPC, given its method descriptor.
type caller interface {
	call(ctx context.Context, method protoreflect.MethodDescriptor, credential string, requests ...proto.Message) answer
}

// A frame is a pre-encoded protobuf message. It lets a single client type call every RPC.
type frame struct{ data []byte }

// The frames type is a Connect codec that passes pre-encoded messages through unchanged. Its name field is the encoding of those
// messages, "proto" or "json".
type frames struct{ name string }

func (c frames) Name() string { return c.name }

func (frames) Marshal(message any) ([]byte, error) {
	if f, ok := message.(*frame); ok {
		return f.data, nil
	}
	return nil, fmt.Errorf("%T is no frame", message)
}

func (frames) Unmarshal(data []byte, message any) error {
	switch m := message.(type) {
	case *frame:
		m.data = append([]byte(nil), data...)
		return nil
	case proto.Message: // the gRPC status
		return proto.Unmarshal(data, m)
	default:
		return fmt.Errorf("%T is no frame", message)
	}
}

// encode marshals a message with the named codec.
func encode(codec string, message proto.Message) (*frame, error) {
	var data []byte
	var err error
	if codec == "json" {
		data, err = protojson.Marshal(message)
	} else {
		data, err = proto.Marshal(message)
	}
	return &frame{data}, err
}

func decode(codec string, method protoreflect.MethodDescriptor, f *frame) (protoreflect.Message, error) {
	message := dynamicpb.NewMessage(method.Output())
	if codec == "json" {
		return message, protojson.Unmarshal(f.data, message)
	}
	return message, proto.Unmarshal(f.data, message)
}

// overConnect is a caller that uses one of the connect library's protocols.
type overConnect struct {
	name, base, codec string
	options           []connect.ClientOption
	client            *http.Client
}

// protocolsOf returns a caller for each protocol of the API port, all with one source address.
func protocolsOf(base, place string) []overConnect {
	client := http2(place)
	return append(protocolsOf1(base, place),
		overConnect{"Connect over HTTP 2", base, "proto", nil, client},
		overConnect{"Connect with JSON over HTTP 2", base, "json", nil, client},
		overConnect{"gRPC", base, "proto", []connect.ClientOption{connect.WithGRPC()}, client})
}

// protocolsOf1 returns callers for the protocols that work over HTTP/1, the HTTP version of the operator port.
func protocolsOf1(base, place string) []overConnect {
	client := http1(place)
	return []overConnect{
		{"Connect", base, "proto", nil, client},
		{"Connect with JSON", base, "json", nil, client},
		{"gRPC-Web", base, "proto", []connect.ClientOption{connect.WithGRPCWeb()}, client},
	}
}

// http1 is like http2, but uses HTTP/1.
func http1(place string) *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: dialer(place).DialContext}}
}

// speaks reports whether the protocol supports a method. Not all protocols support bidirectional streams.
func (c overConnect) speaks(method protoreflect.MethodDescriptor) bool {
	return !method.IsStreamingClient() || strings.HasSuffix(c.name, "HTTP 2") || c.name == "gRPC"
}

func procedureOf(method protoreflect.MethodDescriptor) string {
	return "/" + string(method.Parent().FullName()) + "/" + string(method.Name())
}

// call implements caller.
func (c overConnect) call(ctx context.Context, method protoreflect.MethodDescriptor, credential string, requests ...proto.Message) answer {
	ctx, cancel := context.WithTimeout(ctx, waitMax)
	defer cancel()
	options := append([]connect.ClientOption{connect.WithCodec(frames{c.codec}), connect.WithInterceptors(bearer(credential))}, c.options...)
	called := connect.NewClient[frame, frame](c.client, c.base+procedureOf(method), options...)
	var list []*frame
	for _, request := range requests {
		f, err := encode(c.codec, request)
		if err != nil {
			return answer{err: err}
		}
		list = append(list, f)
	}
	f, err := exchangeFrames(ctx, called, method, list)
	if err != nil {
		return answer{err: err}
	}
	message, err := decode(c.codec, method, f)
	return answer{message, err}
}

// exchangeFrames sends requests and returns the response to the last request.
func exchangeFrames(ctx context.Context, c *connect.Client[frame, frame], method protoreflect.MethodDescriptor, requests []*frame) (*frame, error) {
	switch {
	case method.IsStreamingClient():
		stream := c.CallBidiStream(ctx)
		defer func() { _, _ = stream.CloseRequest(), stream.CloseResponse() }()
		var last *frame
		for _, request := range requests {
			_ = stream.Send(request) // if the stream is already closed, Receive returns the cause
			var err error
			if last, err = stream.Receive(); err != nil {
				return nil, err
			}
		}
		return last, nil
	case method.IsStreamingServer():
		stream, err := c.CallServerStream(ctx, connect.NewRequest(requests[0]))
		if err != nil {
			return nil, err
		}
		defer func() { _ = stream.Close() }()
		if !stream.Receive() {
			if stream.Err() == nil {
				return nil, io.EOF
			}
			return nil, stream.Err()
		}
		return &frame{append([]byte(nil), stream.Msg().data...)}, nil
	default:
		response, err := c.CallUnary(ctx, connect.NewRequest(requests[0]))
		if err != nil {
			return nil, err
		}
		return response.Msg, nil
	}
}

// overGRPC calls the etcd port as etcd's clients do.
type overGRPC struct{ conn *grpc.ClientConn }

func dialEtcd(t *testing.T, place string, options ...grpc.DialOption) overGRPC {
	t.Helper()
	_, address, _ := strings.Cut(shared.node.EtcdURL(), "://")
	conn, err := grpc.NewClient("passthrough:///"+address, append([]grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return dialer(place).DialContext(ctx, "tcp", address)
		}),
	}, options...)...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return overGRPC{conn}
}

// withToken returns a context that sends a credential, or none if it is "".
func withToken(ctx context.Context, credential string) context.Context {
	if credential == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "token", credential)
}

// call implements caller.
func (c overGRPC) call(ctx context.Context, method protoreflect.MethodDescriptor, credential string, requests ...proto.Message) answer {
	ctx, cancel := context.WithTimeout(withToken(ctx, credential), waitMax)
	defer cancel()
	stream, err := c.conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, procedureOf(method))
	if err != nil {
		return answer{err: err}
	}
	message := dynamicpb.NewMessage(method.Output())
	for i, request := range requests {
		if err := stream.SendMsg(request); err != nil && !errors.Is(err, io.EOF) {
			return answer{err: err}
		}
		if i == len(requests)-1 && !method.IsStreamingClient() {
			_ = stream.CloseSend()
		}
		if err := stream.RecvMsg(message); err != nil {
			return answer{err: err}
		}
	}
	if method.Name() == "Snapshot" { // drain the stream, because a tenant's concurrent snapshots are limited
		for stream.RecvMsg(dynamicpb.NewMessage(method.Output())) == nil {
			continue
		}
	}
	return answer{message, nil}
}
