// Command generate writes the codecs of package wire to the file that its argument names.
package main

import (
	"fmt"
	"os"

	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/pluginpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// hotMessages returns the messages that get generated code. Add one only if a profile shows that it matters, or if it can be
// so large that it must be encoded in slices.
func hotMessages() []proto.Message {
	return []proto.Message{
		&flotillav1.PipelineRequest{}, &flotillav1.Operation{}, &flotillav1.PipelineResponse{}, &flotillav1.OperationResult{},
		&flotillav1.PutRequest{}, &flotillav1.PutResponse{}, &flotillav1.GetRequest{}, &flotillav1.GetResponse{}, &flotillav1.KeyValue{},
		&flotillav1.TxnRequest{}, &flotillav1.TxnOperation{}, &flotillav1.TxnResponse{}, &flotillav1.TxnOperationResponse{},
		&flotillav1.RangeResponse{}, &flotillav1.RangeStreamResponse{}, &flotillav1.DeleteResponse{}, &flotillav1.BatchResponse{}, &anypb.Any{},
		&flotillav1.AcquireLockRequest{}, &flotillav1.AcquireLockResponse{}, &flotillav1.ReleaseLockRequest{}, &flotillav1.ReleaseLockResponse{},
		&flotillav1.ClientProcess{}, &internalv1.LockLine{}, &internalv1.LockClaim{},
		&flotillav1.CheckRateLimitRequest{}, &flotillav1.CheckRateLimitResponse{}, &flotillav1.RateLimit{}, &flotillav1.RateLimitResult{}, &durationpb.Duration{},
		&flotillav1.SendMessagesRequest{}, &flotillav1.NewMessage{}, &flotillav1.SendMessagesResponse{}, &flotillav1.SendResult{},
		&flotillav1.ReceiveMessagesRequest{}, &flotillav1.ReceiveMessagesResponse{}, &flotillav1.Message{}, &timestamppb.Timestamp{},
		&flotillav1.AckMessagesRequest{}, &flotillav1.AckMessagesResponse{}, &flotillav1.ReceiptResult{}, &flotillav1.QueueCounts{},
		&internalv1.QueueState{}, &internalv1.QueueRing{}, &internalv1.QueueLane{}, &internalv1.QueueMessage{},
		&internalv1.QueueDelivery{}, &internalv1.QueueDelivered{}, &internalv1.JobRecord{}, &internalv1.JobTotals{},
		&internalv1.Command{}, &internalv1.Call{}, &internalv1.CallAnswer{},
		&internalv1.RequestAnswers{}, &internalv1.NamespaceAnswers{}, &internalv1.RequestAnswer{}, &internalv1.MovedRow{},
		&internalv1.ExchangeResponse{}, &internalv1.PeerAnswer{}, &internalv1.ExportNamespaceResponse{},
	}
}

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: generate FILE")
		os.Exit(2)
	}
	code, err := generate()
	if err == nil {
		err = os.WriteFile(os.Args[1], code, 0o644) //nolint:gosec // source code is not secret
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "generate codecs:", err)
		os.Exit(1)
	}
}

// generate returns the formatted source code.
func generate() ([]byte, error) {
	request, added := &pluginpb.CodeGeneratorRequest{}, map[string]bool{}
	var add func(protoreflect.FileDescriptor)
	add = func(file protoreflect.FileDescriptor) {
		if added[file.Path()] {
			return
		}
		added[file.Path()] = true
		for i := range file.Imports().Len() {
			add(file.Imports().Get(i))
		}
		request.ProtoFile = append(request.ProtoFile, protodesc.ToFileDescriptorProto(file))
	}
	g := generator{hot: map[protoreflect.FullName]bool{}}
	for _, m := range hotMessages() {
		add(m.ProtoReflect().Descriptor().ParentFile())
		g.hot[proto.MessageName(m)] = true
	}
	plugin, err := protogen.Options{}.New(request)
	if err != nil {
		return nil, err
	}
	g.out = plugin.NewGeneratedFile("messages.gen.go", "github.com/flotillakv/flotilla/proto/wire")
	for _, file := range plugin.Files {
		for _, m := range file.Messages {
			if g.hot[m.Desc.FullName()] {
				g.messages = append(g.messages, m)
			}
		}
	}
	if err := g.file(); err != nil {
		return nil, err
	}
	return g.out.Content()
}
