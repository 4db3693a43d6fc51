// Package bom turns the bytes that editors and shells write into UTF-8 text.
//
// A byte order mark at the beginning selects UTF-8 or UTF-16, and is removed. UTF-8 is passed through unchanged, so
// callers can still reject invalid text. Stored documents and schedules are decoded here, so the results must not change.
package bom

import (
	"bytes"
	"errors"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

func decoder() transform.Transformer { return unicode.BOMOverride(transform.Nop) }

// Decode returns data as text. It rejects UTF-16 that ends in the middle of a code unit.
func Decode(data []byte) ([]byte, error) {
	text, _, err := transform.Bytes(decoder(), data)
	if converted := !bytes.HasSuffix(data, text); converted && len(data)%2 != 0 { // x/text only replaces the last byte
		return nil, errors.New("has a UTF-16 byte order mark, but an odd number of bytes")
	}
	return text, err
}

// DecodeString decodes text that may have come from a file, such as the value of "$(cat file)". Its caller validates the result.
func DecodeString(s string) string {
	text, _, _ := transform.String(decoder(), s) // the decoder never fails
	return text
}

// NewReader is DecodeString for a stream.
func NewReader(r io.Reader) io.Reader { return transform.NewReader(r, decoder()) }
