package route

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// originalBytesMax bounds the copy that keepOriginal adds to a command.
const originalBytesMax = 16 << 10

// dropUnknownFields removes unknown fields from a write. A later version may define them, and would then apply the
// log entry differently, or fail to decode it (R4).
func (a *admitted) dropUnknownFields(level uint32) error {
	if a.command == nil || isPlainPut(a.request) {
		return nil
	}
	found := withUnknownFields(nil, a.request.ProtoReflect())
	if len(found) == 0 {
		return nil
	}
	if level >= machine.LevelServices && a.command.GetCompared() && len(a.command.GetAsked()) == 0 {
		if err := a.keepOriginal(); err != nil {
			return err
		}
	}
	for _, m := range found {
		m.SetUnknown(nil)
	}
	if !a.op.IsCall {
		return nil
	}
	call, err := a.op.Call(a.request)
	a.command.Operation = &internalv1.Command_Call{Call: call}
	return err
}

// keepOriginal makes the shard compare retries with the original request, as opaque bytes. Older gateways log the
// unknown fields, and a retry must match whichever version it reaches. A large request is compared without them.
func (a *admitted) keepOriginal() error {
	original := proto.Message(a.request)
	if a.op.IsCall {
		original = a.command.GetCall()
	}
	if proto.Size(original) > originalBytesMax {
		return nil
	}
	var err error
	if a.command.Asked, err = (proto.MarshalOptions{Deterministic: true}).Marshal(original); err != nil {
		return fmt.Errorf("encode a request: %w", err)
	}
	return nil
}

// isPlainPut recognizes the most frequent write, a put without nested messages or unknown fields.
func isPlainPut(req Request) bool {
	put, ok := req.(*flotillav1.PutRequest)
	return ok && put.GetPrecondition() == nil && put.GetFence() == nil && put.GetTtl() == nil && len(put.ProtoReflect().GetUnknown()) == 0
}

// withUnknownFields appends the messages that have unknown fields, among m and those nested in it.
func withUnknownFields(found []protoreflect.Message, m protoreflect.Message) []protoreflect.Message {
	if len(m.GetUnknown()) > 0 {
		found = append(found, m)
	}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		switch field := fields.Get(i); {
		case field.Message() == nil || !m.Has(field):
		case field.IsList():
			list := m.Get(field).List()
			for j := range list.Len() {
				found = withUnknownFields(found, list.Get(j).Message())
			}
		case !field.IsMap():
			found = withUnknownFields(found, m.Get(field).Message())
		case field.MapValue().Message() != nil:
			var inMap []protoreflect.Message // capturing found would move it to the heap in every call
			for _, value := range m.Get(field).Map().Range {
				inMap = withUnknownFields(inMap, value.Message())
			}
			found = append(found, inMap...)
		}
	}
	return found
}
