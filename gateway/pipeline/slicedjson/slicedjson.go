// Package slicedjson encodes large messages as JSON in slices, so that other requests can run in between.
package slicedjson

import (
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/proto/wire"
)

// sliceBytes is like wire.SliceBytes for JSON, which is much slower to encode. It refers to the size of the binary encoding.
const sliceBytes = 8 << 10

// Marshal is like options.Marshal, but calls pause after about every sliceBytes of a list of messages. It does not
// check required fields, which proto3 does not have.
func Marshal(options protojson.MarshalOptions, m proto.Message, pause func()) ([]byte, error) {
	if options == (protojson.MarshalOptions{}) {
		if encoded, ok := marshalKeys(m, pause); ok {
			return encoded, nil
		}
	}
	options.AllowPartial = true // the check only accepts the library's own implementations of protoreflect.Message
	if wire.Size(m) > sliceBytes {
		m = slicedMessage{m.ProtoReflect(), &slicer{pause: pause}}
	}
	return options.Marshal(m)
}

// slicer counts the data that protojson has read since the last pause. protojson has no hooks, so it is given views of the
// messages and lists that do the counting.
type slicer struct {
	pause func()
	bytes int
}

// visit is called before a message is encoded, and returns the value to encode instead.
func (s *slicer) visit(m protoreflect.Message) protoreflect.Value {
	size := wire.Size(m.Interface())
	if s.bytes += size + 1; s.bytes > sliceBytes { // empty messages take time too
		s.pause()
		s.bytes = size
	}
	if size > sliceBytes {
		m = slicedMessage{m, s}
	}
	return protoreflect.ValueOfMessage(m)
}

type slicedMessage struct {
	protoreflect.Message
	slicer *slicer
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
	slicer *slicer
}

// Get implements protoreflect.List.
func (l slicedList) Get(i int) protoreflect.Value { return l.slicer.visit(l.List.Get(i).Message()) }
