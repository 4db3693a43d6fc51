package wire

import (
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// JSONSliceBytes is like SliceBytes for JSON, which is much slower to encode. It refers to the size of the binary encoding.
const JSONSliceBytes = 8 << 10

// MarshalJSONInSlices is like options.Marshal, but calls pause after about every JSONSliceBytes of a list of messages. It does not
// check required fields, which proto3 does not have.
func MarshalJSONInSlices(options protojson.MarshalOptions, m proto.Message, pause func()) ([]byte, error) {
	options.AllowPartial = true // the check only accepts the library's own implementations of protoreflect.Message
	if Size(m) > JSONSliceBytes {
		m = slicedMessage{m.ProtoReflect(), &jsonSlicer{pause: pause}}
	}
	return options.Marshal(m)
}

// jsonSlicer counts the data that protojson has read since the last pause. protojson has no hooks, so it is given views of the
// messages and lists that do the counting.
type jsonSlicer struct {
	pause func()
	bytes int
}

// visit is called before a message is encoded, and returns the value to encode instead.
func (s *jsonSlicer) visit(m protoreflect.Message) protoreflect.Value {
	size := Size(m.Interface())
	if s.bytes += size + 1; s.bytes > JSONSliceBytes { // empty messages take time too
		s.pause()
		s.bytes = size
	}
	if size > JSONSliceBytes {
		m = slicedMessage{m, s}
	}
	return protoreflect.ValueOfMessage(m)
}

type slicedMessage struct {
	protoreflect.Message
	slicer *jsonSlicer
}

// ProtoReflect implements proto.Message.
func (m slicedMessage) ProtoReflect() protoreflect.Message { return m }

// Range implements protoreflect.Message.
func (m slicedMessage) Range(visit func(protoreflect.FieldDescriptor, protoreflect.Value) bool) {
	m.Message.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.Message() == nil || field.IsMap():
		case field.IsList():
			value = protoreflect.ValueOfList(slicedList{value.List(), m.slicer})
		default:
			value = m.slicer.visit(value.Message())
		}
		return visit(field, value)
	})
}

type slicedList struct {
	protoreflect.List
	slicer *jsonSlicer
}

// Get implements protoreflect.List.
func (l slicedList) Get(i int) protoreflect.Value { return l.slicer.visit(l.List.Get(i).Message()) }
