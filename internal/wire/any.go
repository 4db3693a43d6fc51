package wire

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"
)

// Pack is like anypb.New.
func Pack(m proto.Message) (*anypb.Any, error) {
	if !generated(m) {
		return anypb.New(m)
	}
	value, err := Marshal(m)
	if err != nil {
		return nil, err
	}
	return &anypb.Any{TypeUrl: "type.googleapis.com/" + string(proto.MessageName(m)), Value: value}, nil
}

// Unpack is like the method UnmarshalNew of an Any.
func Unpack(packed *anypb.Any) (proto.Message, error) {
	kind, err := protoregistry.GlobalTypes.FindMessageByURL(packed.GetTypeUrl())
	if err != nil {
		return packed.UnmarshalNew()
	}
	m := kind.New().Interface()
	return m, Unmarshal(packed.GetValue(), m)
}
