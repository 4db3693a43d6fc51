package wire

import (
	"encoding/binary"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// An encoder fills a buffer of the message's exact size from back to front. The length of a nested message is then known when
// its prefix is written, without computing its size again.
type encoder struct {
	buffer []byte
	// start is the offset of the bytes written so far.
	start int
	// failed is set if the message is invalid. Package proto then reports the reason.
	failed bool
	// pause is called once start is below pauseAt.
	pause   func()
	pauseAt int
}

func (e *encoder) varint(v uint64) {
	if v < 0x80 {
		e.start--
		e.buffer[e.start] = byte(v)
		return
	}
	e.start -= protowire.SizeVarint(v)
	binary.PutUvarint(e.buffer[e.start:], v)
}

func (e *encoder) raw(b []byte) {
	e.start -= len(b)
	copy(e.buffer[e.start:], b)
}

// prefix writes the tag and length of a field whose value was just written and ends at the given offset.
func (e *encoder) prefix(tag uint64, end int) {
	e.varint(uint64(end - e.start))
	e.varint(tag)
	if e.start < e.pauseAt {
		e.pauseAt = e.start - SliceBytes
		e.pause()
	}
}

func (e *encoder) varintField(tag, v uint64) {
	e.varint(v)
	e.varint(tag)
}

func (e *encoder) fixed64Field(tag, v uint64) {
	e.start -= 8
	binary.LittleEndian.PutUint64(e.buffer[e.start:], v)
	e.varint(tag)
}

func (e *encoder) bytesField(tag uint64, b []byte) {
	end := e.start
	e.raw(b)
	e.prefix(tag, end)
}

func (e *encoder) stringField(tag uint64, s string) {
	end := e.start
	e.failed = e.failed || !utf8.ValidString(s)
	e.start -= len(s)
	copy(e.buffer[e.start:], s)
	e.prefix(tag, end)
}

// other writes a message that has no generated code. It uses the size that proto.Size cached when the buffer was sized.
func (e *encoder) other(m proto.Message) {
	options, end := proto.MarshalOptions{Deterministic: true, UseCachedSize: true}, e.start
	e.start -= options.Size(m)
	_, err := options.MarshalAppend(e.buffer[e.start:e.start:end], m)
	e.failed = e.failed || err != nil
}
