package wire

import (
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
)

// A map of strings is encoded as one message per entry, with these two fields.
const (
	entryKeyTag   = 1<<3 | uint64(protowire.BytesType)
	entryValueTag = 2<<3 | uint64(protowire.BytesType)
)

func mapSize(tagSize int, entries map[string]string) (size int) {
	for key, value := range entries { //tidy:order because a sum does not depend on it
		size += tagSize + protowire.SizeBytes(1+protowire.SizeBytes(len(key))+1+protowire.SizeBytes(len(value)))
	}
	return size
}

func (e *encoder) mapField(tag uint64, entries map[string]string) {
	keys := make([]string, 0, 8)
	for key := range entries { //tidy:order because the keys are sorted next
		keys = append(keys, key)
	}
	slices.Sort(keys)
	for _, key := range slices.Backward(keys) {
		end := e.start
		e.stringField(entryValueTag, entries[key])
		e.stringField(entryKeyTag, key)
		e.prefix(tag, end)
	}
}

// addEntry decodes a map entry that consists of a valid key followed by a valid value. Otherwise it returns false.
func addEntry(entries *map[string]string, b []byte) bool { //nolint:gocritic // it allocates the map
	tag, _, key, keySize := nextField(b)
	if tag != entryKeyTag {
		return false
	}
	tag, _, value, valueSize := nextField(b[keySize:])
	if tag != entryValueTag || keySize+valueSize != len(b) || !utf8.Valid(key) || !utf8.Valid(value) {
		return false
	}
	if *entries == nil {
		*entries = make(map[string]string)
	}
	(*entries)[string(key)] = string(value)
	return true
}

func packedSize(values []uint64) int {
	size := 0
	for _, v := range values {
		size += protowire.SizeVarint(v)
	}
	return protowire.SizeBytes(size)
}

func (e *encoder) packedField(tag uint64, values []uint64) {
	end := e.start
	for _, v := range slices.Backward(values) {
		e.varint(v)
	}
	e.prefix(tag, end)
}
