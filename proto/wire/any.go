package wire

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// Pack is like anypb.New.
func Pack(m proto.Message) (*anypb.Any, error) {
	url := typeURL(m)
	if url == "" {
		return anypb.New(m)
	}
	value, err := Marshal(m)
	if err != nil {
		return nil, err
	}
	return &anypb.Any{TypeUrl: url, Value: value}, nil
}

// Unpack is like the method UnmarshalNew of an Any.
func Unpack(packed *anypb.Any) (proto.Message, error) {
	m := newMessage(packed.GetTypeUrl())
	if m == nil {
		return packed.UnmarshalNew()
	}
	return m, Unmarshal(packed.GetValue(), m)
}
