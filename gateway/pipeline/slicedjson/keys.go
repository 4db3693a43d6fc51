package slicedjson

import (
	"encoding/base64"
	"strconv"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
)

// keyOverheadBytes is enough for the names and the usual numbers of one key. The buffer grows if the numbers are larger.
const keyOverheadBytes = 96

// marshalKeys encodes the response to a get or a range as protojson does by default, and reports false for any other message.
// protojson would use more time than the read itself, because it reflects on each field and checks base64 for characters to
// escape.
func marshalKeys(m proto.Message, pause func()) ([]byte, bool) {
	switch m := m.ProtoReflect().Interface().(type) { // m may be a wrapper
	case *flotillav1.GetResponse:
		o := newObject(m, 1).number("revision", m.GetRevision())
		if m.GetKv() != nil {
			o = o.name("kv").key(m.GetKv())
		}
		return append(o, '}'), true
	case *flotillav1.RangeResponse:
		o := newObject(m, len(m.GetKvs())).number("revision", m.GetRevision()).keys("kvs", m.GetKvs(), pause)
		if m.GetMore() {
			o = append(o.name("more"), "true"...)
		}
		return append(o.bytes("nextKey", m.GetNextKey()).number("count", m.GetCount()).number("readRevision", m.GetReadRevision()), '}'), true
	}
	return nil, false
}

// An object is JSON text that ends inside an object. Its methods append a field, unless it has its default value.
type object []byte

func newObject(m proto.Message, keys int) object {
	return append(make(object, 0, base64.StdEncoding.EncodedLen(wire.Size(m))+(keys+1)*keyOverheadBytes), '{')
}

func (o object) name(name string) object {
	if o[len(o)-1] != '{' {
		o = append(o, ',')
	}
	return append(append(append(o, '"'), name...), '"', ':')
}

func (o object) number(name string, value uint64) object {
	if value == 0 {
		return o
	}
	return append(strconv.AppendUint(append(o.name(name), '"'), value, 10), '"')
}

func (o object) bytes(name string, value []byte) object {
	if len(value) == 0 {
		return o
	}
	return append(base64.StdEncoding.AppendEncode(append(o.name(name), '"'), value), '"')
}

func (o object) keys(name string, kvs []*flotillav1.KeyValue, pause func()) object {
	if len(kvs) == 0 {
		return o
	}
	o = append(o.name(name), '[')
	pausedAt := 0
	for i, kv := range kvs {
		if i > 0 {
			o = append(o, ',')
		}
		if o = o.key(kv); len(o)-pausedAt > wire.SliceBytes {
			pause()
			pausedAt = len(o)
		}
	}
	return append(o, ']')
}

// key appends a whole object.
func (o object) key(kv *flotillav1.KeyValue) object {
	o = append(o, '{').bytes("key", kv.GetKey()).bytes("value", kv.GetValue()).
		number("createRevision", kv.GetCreateRevision()).number("modRevision", kv.GetModRevision()).number("version", kv.GetVersion())
	if kv.GetLease() != 0 {
		o = append(strconv.AppendInt(append(o.name("lease"), '"'), kv.GetLease(), 10), '"')
	}
	return append(o, '}')
}
