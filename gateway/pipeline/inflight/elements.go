package inflight

import (
	"bytes"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// A shape lists the fields of a message type that allocate more than their bytes, by field number.
type shape struct {
	fields []field
	isAny  bool
}

type field struct {
	message *shape // nil unless the field holds messages
	// repeated is set for a list. numbers is also set if its entries can be packed.
	repeated, numbers bool
}

// shapes caches the shapes of message types, because descriptors are too slow to consult for each field of a request.
type shapes struct{ byType sync.Map }

func (s *shapes) of(schema protoreflect.MessageDescriptor) *shape {
	cached, ok := s.byType.Load(schema)
	if !ok {
		cached, _ = s.byType.LoadOrStore(schema, newShape(schema, make(map[protoreflect.FullName]*shape)))
	}
	found, _ := cached.(*shape)
	return found
}

func newShape(schema protoreflect.MessageDescriptor, seen map[protoreflect.FullName]*shape) *shape {
	if s := seen[schema.FullName()]; s != nil {
		return s
	}
	s := &shape{isAny: schema.FullName() == "google.protobuf.Any"}
	seen[schema.FullName()] = s
	for i := range schema.Fields().Len() {
		declared := schema.Fields().Get(i)
		f := field{repeated: declared.IsList()}
		if declared.Message() != nil {
			f.message = newShape(declared.Message(), seen)
		} else if kind := declared.Kind(); kind != protoreflect.StringKind && kind != protoreflect.BytesKind {
			f.numbers = f.repeated
		}
		s.fields = append(s.fields, make([]field, max(0, int(declared.Number())+1-len(s.fields)))...)
		s.fields[declared.Number()] = f
	}
	return s
}

// numbersPerElement is how many packed numbers use as much memory as one element.
const numbersPerElement = 16

// count returns the number of nested messages and list entries in an encoded message. It stops where decoding would fail.
func (s *shapes) count(data []byte, of *shape, depth int) (elements int) {
	var typeURL, packed []byte
	for len(data) > 0 && depth < protowire.DefaultRecursionLimit {
		number, kind, n := protowire.ConsumeTag(data)
		if n < 0 {
			break
		}
		data = data[n:]
		var value []byte
		if kind == protowire.BytesType {
			value, n = protowire.ConsumeBytes(data)
		} else {
			n = protowire.ConsumeFieldValue(number, kind, data)
		}
		if n < 0 {
			break
		}
		if data = data[n:]; int(number) >= len(of.fields) {
			continue
		}
		switch f := of.fields[number]; {
		case f.message != nil:
			elements += 1 + s.count(value, f.message, depth+1)
		case f.numbers:
			elements += 1 + len(value)/numbersPerElement
		case f.repeated:
			elements++
		case of.isAny && kind == protowire.BytesType && number == 1:
			typeURL = value
		case of.isAny && kind == protowire.BytesType && number == 2:
			packed = value
		}
	}
	if len(packed) > 2*numbersPerElement { // a shorter message is not worth the lookup
		if inner, err := protoregistry.GlobalTypes.FindMessageByURL(string(typeURL)); err == nil {
			elements += s.count(packed, s.of(inner.Descriptor()), depth+1)
		}
	}
	return elements
}

// countJSON estimates the same number for JSON text. A comma may separate list entries, map entries or plain fields, so it
// counts as half an element.
func countJSON(text []byte) int {
	objects, commas := 0, 0
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i = endOfString(text, i)
		case '{':
			objects++
		case ',':
			commas++
		}
	}
	return max(objects, commas/2)
}

// endOfString returns the index of the quote that closes the string at start, or the length of the text.
func endOfString(text []byte, start int) int {
	for i := start; ; {
		n := bytes.IndexByte(text[i+1:], '"')
		if n < 0 {
			return len(text)
		}
		i += 1 + n
		if backslashes := i - len(bytes.TrimRight(text[:i], `\`)); backslashes%2 == 0 {
			return i
		}
	}
}
