package trigger

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"
	"unicode/utf8"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Bodies are stored, so their bytes must never change (R4). They do not use encoding/json, whose escaping depends on the Go version.

// groupBytesMax is the longest group name that a queue accepts.
const groupBytesMax = 128

func changeMessage(t *internalv1.TriggerRecord, c keyChange) *flotillav1.NewMessage {
	kind := [...]string{kindPut: "put", kindDelete: "delete", kindExpire: "expire"}[c.kind]
	body := beginBody(t, kind, c.key, uint64(c.Revision))
	if c.hasValue {
		body = appendField(append(body, ','), "value", c.value)
	} else if cursorSettings(t).GetIncludeValues() {
		body = append(body, `,"value_omitted":true`...)
	}
	return &flotillav1.NewMessage{Body: append(body, '}'), Group: groupOf(c.key)}
}

// gapMessage reports that the changes from the cursor to the given revision were lost. Its key is the trigger's prefix.
func gapMessage(t *internalv1.TriggerRecord, last uint64) *flotillav1.NewMessage {
	prefix := cursorSettings(t).GetPrefix()
	body := beginBody(t, "gap", prefix, t.GetCursorRevision())
	return &flotillav1.NewMessage{Body: fmt.Appendf(body, `,"last_revision":"%d"}`, last), Group: groupOf(prefix)}
}

// groupOf returns the key itself if every protocol accepts it as a group name, and otherwise its hash.
func groupOf(key []byte) string {
	if len(key) > 0 && len(key) <= groupBytesMax && !slices.ContainsFunc(key, func(c byte) bool { return c <= ' ' || c > '~' }) {
		return string(key)
	}
	return fmt.Sprintf("sha256:%x", sha256.Sum256(key))
}

func beginBody(t *internalv1.TriggerRecord, kind string, key []byte, revision uint64) []byte {
	body := append(make([]byte, 0, 96+len(t.GetName())+len(key)), '{')
	body = appendField(body, "trigger", []byte(t.GetName()))
	body = appendField(append(body, ','), "kind", []byte(kind))
	body = appendField(append(body, ','), "key", key)
	return append(strconv.AppendUint(append(body, `,"revision":"`...), revision, 10), '"')
}

// appendField appends a JSON member with a string value. Bytes that are not UTF-8 are encoded, and the name gets a suffix.
func appendField(body []byte, name string, value []byte) []byte {
	const digits = "0123456789abcdef"
	body = append(append(body, '"'), name...)
	if !utf8.Valid(value) {
		return append(base64.StdEncoding.AppendEncode(append(body, `_base64":"`...), value), '"')
	}
	body = append(body, `":"`...)
	for _, c := range value {
		switch {
		case c == '"' || c == '\\':
			body = append(body, '\\', c)
		case c < ' ':
			body = append(body, '\\', 'u', '0', '0', digits[c>>4], digits[c&15])
		default:
			body = append(body, c)
		}
	}
	return append(body, '"')
}
