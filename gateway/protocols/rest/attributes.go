package rest

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

const (
	// attributesHeader holds a message's attributes as a JSON object, in requests and responses.
	attributesHeader = "Flotilla-Attributes"
	// omittedHeader counts the attributes that a response omits.
	omittedHeader = "Flotilla-Attributes-Omitted"
	// attributesShownBytes limits the response header. nginx fails responses with over 4 KiB of headers, which
	// would make the message undeliverable.
	attributesShownBytes = 2 << 10
)

// attributesOf returns a request's message attributes, or nil.
func attributesOf(r *http.Request) (attributes map[string]string, _ error) {
	values := r.Header.Values(attributesHeader)
	if len(values) == 0 {
		return nil, nil
	}
	if len(values) > 1 || !utf8.ValidString(values[0]) || json.Unmarshal([]byte(values[0]), &attributes) != nil {
		return nil, &mvcc.InvalidError{Field: attributesHeader, Message: `must be one JSON object with UTF-8 string values, such as {"kind":"welcome"}`}
	}
	return attributes, nil
}

// showAttributes adds as many attributes to the headers as fit: schedule and trace attributes first, then by name.
func showAttributes(header http.Header, attributes map[string]string) {
	if len(attributes) == 0 {
		return
	}
	first := []string{"flotilla-due", "flotilla-schedule", "traceparent"}
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(attributes)), func(name string) bool { return slices.Contains(first, name) })
	var shown []string
	remaining := attributesShownBytes - len("{}")
	for _, name := range append(first, others...) {
		if value, ok := attributes[name]; ok {
			if member := asciiJSON(name) + ":" + asciiJSON(value); len(member) < remaining {
				shown, remaining = append(shown, member), remaining-len(member)-len(",")
			}
		}
	}
	header.Set(attributesHeader, "{"+strings.Join(shown, ",")+"}")
	if omitted := len(attributes) - len(shown); omitted > 0 {
		header.Set(omittedHeader, strconv.Itoa(omitted))
	}
}

// asciiJSON encodes text as JSON in printable ASCII. Clients reject other header bytes, or read them as Latin-1.
func asciiJSON(text string) string {
	var b strings.Builder
	b.WriteByte('"')
	for _, unit := range utf16.Encode([]rune(text)) {
		if unit < ' ' || unit > '~' || unit == '"' || unit == '\\' {
			fmt.Fprintf(&b, `\u%04x`, unit)
		} else {
			b.WriteRune(rune(unit))
		}
	}
	b.WriteByte('"')
	return b.String()
}
