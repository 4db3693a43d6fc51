package wire

import (
	"reflect"
	"unsafe"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// unknownAt is the offset at which a message of type M stores its unknown fields. Reading them through ProtoReflect takes
// longer than encoding a small message.
type unknownAt[M any] uintptr

func findUnknown[M any]() unknownAt[M] {
	field, _ := reflect.TypeFor[M]().FieldByName("unknownFields")
	if field.Type != reflect.TypeFor[[]byte]() {
		panic("protoc-gen-go has changed how messages store unknown fields") //nolint:forbidigo // it runs at startup, so every test fails
	}
	return unknownAt[M](field.Offset)
}

func (at unknownAt[M]) get(m *M) []byte {
	return *(*[]byte)(unsafe.Add(unsafe.Pointer(m), at)) //nolint:gosec // findUnknown has checked the type of the field
}

// WithUnknownFields returns the messages that have unknown fields, among m and the messages nested in it, in no particular order.
func WithUnknownFields(m proto.Message) []protoreflect.Message { return unknownByType(nil, m) }

// unknownOther appends the result of WithUnknownFields to found. It uses reflection.
func unknownOther(found []protoreflect.Message, m protoreflect.Message) []protoreflect.Message {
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
				found = unknownOther(found, list.Get(j).Message())
			}
		case !field.IsMap():
			found = unknownOther(found, m.Get(field).Message())
		case field.MapValue().Message() != nil:
			var inMap []protoreflect.Message // capturing found would move it to the heap in every call
			for _, value := range m.Get(field).Map().Range {
				inMap = unknownOther(inMap, value.Message())
			}
			found = append(found, inMap...)
		}
	}
	return found
}
