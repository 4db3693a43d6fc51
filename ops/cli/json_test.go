package cli

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// Each case in testdata/json has a command line, in which "~" stands for a space, and the server's responses in protobuf text format. The
// "run" directive adds -o json to the command line. The output must match exactly, because scripts parse it.
func TestJSONOutput(t *testing.T) {
	t.Parallel()
	datadriven.RunTest(t, "testdata/json", func(t *testing.T, d *datadriven.TestData) string {
		t.Helper()
		line, said, _ := strings.Cut(d.Input, "\n")
		args := strings.Fields(line)
		for i, arg := range args {
			args[i] = strings.ReplaceAll(arg, "~", " ")
		}
		url := serveAnswers(t, said)
		var stdout, stderr bytes.Buffer
		env := &Env{In: strings.NewReader(""), Out: &stdout, Err: &stderr, LookupEnv: func(name string) (string, bool) {
			return "key", name == target.APIKeyVariable
		}}
		if args = append(args, "--api-url", url); d.Cmd == "run" {
			args = append(args, "-o", "json")
		}
		require.Zero(t, Main(t.Context(), env, args), "%s: %s", line, &stderr)
		return stdout.String()
	})
}

// answers maps protobuf message types to the responses that the fake server returns. A type that is not in the map gets an empty
// response.
type answers map[protoreflect.FullName]proto.Message

// serveAnswers starts a server that returns fixed responses, which are given in protobuf text format.
func serveAnswers(t *testing.T, text string) string {
	t.Helper()
	said := make(answers)
	for line := range strings.Lines(text) {
		name, fields, _ := strings.Cut(line, " ")
		kind, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName("flotilla." + name))
		require.NoError(t, err)
		answer := kind.New().Interface()
		require.NoError(t, prototext.Unmarshal([]byte(fields), answer), line)
		said[kind.Descriptor().FullName()] = answer
	}
	mux := http.NewServeMux()
	mux.Handle("/", said)
	_, kv := flotillav1connect.NewKVServiceHandler(keysOf{answers: said})
	mux.Handle(flotillav1connect.KVServicePipelineProcedure, kv)
	mux.Handle(flotillav1connect.NewWatchServiceHandler(watchOf{answers: said}))
	server := httptest.NewUnstartedServer(mux)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	return server.URL
}

func (a answers) of(kind protoreflect.MessageDescriptor) proto.Message {
	if answer, ok := a[kind.FullName()]; ok {
		return answer
	}
	empty, _ := protoregistry.GlobalTypes.FindMessageByName(kind.FullName())
	return empty.New().Interface()
}

// ServeHTTP handles unary Connect calls.
func (a answers) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	method, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(r.URL.Path[1:], "/", ".")))
	if err != nil {
		http.NotFound(w, r)
		return
	}
	_, _ = io.Copy(io.Discard, r.Body)
	encoded, _ := proto.Marshal(a.of(method.(protoreflect.MethodDescriptor).Output())) //nolint:forcetypeassert,errcheck // paths name methods
	w.Header().Set("Content-Type", "application/proto")
	_, _ = w.Write(encoded)
}

type keysOf struct {
	flotillav1connect.UnimplementedKVServiceHandler
	answers
	// choose, if set, selects the responses for each operation.
	choose func(*flotillav1.Operation) answers
}

// Pipeline responds to KV operations, and to other requests that are wrapped in an Any.
func (k keysOf) Pipeline(_ context.Context, stream *connect.BidiStream[flotillav1.PipelineRequest, flotillav1.PipelineResponse]) error {
	for {
		message, err := stream.Receive()
		if err != nil {
			return nil //nolint:nilerr // the client ended it
		}
		response := &flotillav1.PipelineResponse{}
		for _, op := range message.GetOperations() {
			if k.choose != nil {
				k.answers = k.choose(op)
			}
			result := &flotillav1.OperationResult{Id: op.GetId()}
			if call := op.GetCall(); call != nil {
				asked := strings.TrimSuffix(string(call.MessageName()), "Request") + "Response"
				kind, _ := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName(asked))
				packed, err := anypb.New(k.of(kind.Descriptor()))
				if err != nil {
					return err
				}
				result.Result = &flotillav1.OperationResult_Call{Call: packed}
			} else if asked := op.ProtoReflect().WhichOneof(op.ProtoReflect().Descriptor().Oneofs().ByName("operation")); asked != nil {
				field := result.ProtoReflect().Descriptor().Fields().ByName(asked.Name())
				result.ProtoReflect().Set(field, protoreflect.ValueOfMessage(k.of(field.Message()).ProtoReflect()))
			}
			response.Results = append(response.Results, result)
		}
		if err := stream.Send(response); err != nil {
			return err
		}
	}
}

type watchOf struct {
	flotillav1connect.UnimplementedWatchServiceHandler
	answers
}

// WatchOne sends one response, and then blocks.
func (s watchOf) WatchOne(ctx context.Context, _ *flotillav1.WatchOneRequest, stream *connect.ServerStream[flotillav1.WatchOneResponse]) error {
	said, _ := s.of((&flotillav1.WatchOneResponse{}).ProtoReflect().Descriptor()).(*flotillav1.WatchOneResponse)
	if err := stream.Send(said); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}
