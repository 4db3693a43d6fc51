package route

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/wire"
)

// originalBytesMax bounds the copy that keepOriginal adds to a command.
const originalBytesMax = 16 << 10

// dropUnknownFields removes unknown fields from a write. A later version may define them, and would then apply the
// log entry differently, or fail to decode it (R4).
func (a *admitted) dropUnknownFields() error {
	if a.command == nil {
		return nil
	}
	found := wire.WithUnknownFields(a.request)
	if len(found) == 0 {
		return nil
	}
	if a.command.GetCompared() && len(a.command.GetAsked()) == 0 {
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
