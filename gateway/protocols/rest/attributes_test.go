package rest

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestScheduleAndTraceAttributesHavePriorityInTheResponseHeader(t *testing.T) {
	header := http.Header{}
	showAttributes(header, map[string]string{
		"a": strings.Repeat("x", attributesShownBytes-40), "b": "small", "flotilla-due": "2026-01-01T00:00:00Z", "traceparent": "00-1-2-01",
	})
	require.JSONEq(t, `{"flotilla-due":"2026-01-01T00:00:00Z","traceparent":"00-1-2-01","b":"small"}`, header.Get(attributesHeader))
	require.Equal(t, "1", header.Get(omittedHeader))
}

// FuzzAttributes checks that attributes in a response are printable ASCII within the size limit, and survive a round trip.
func FuzzAttributes(f *testing.F) {
	f.Add("kind", "welcome")
	f.Add("a\r\nSet-Cookie: x", "\x00\x7f\"\\ ä 🙂")
	f.Add("large", strings.Repeat("ä", 400))
	f.Fuzz(func(t *testing.T, name, value string) {
		if !utf8.ValidString(name) || !utf8.ValidString(value) {
			return // messages cannot have such attributes
		}
		header := http.Header{}
		showAttributes(header, map[string]string{name: value})
		shown := header.Get(attributesHeader)
		require.Regexp(t, `^[ -~]*$`, shown)
		require.LessOrEqual(t, len(shown), attributesShownBytes)
		require.True(t, json.Valid([]byte(shown)))
		again, err := attributesOf(&http.Request{Header: header})
		require.NoError(t, err)
		if header.Get(omittedHeader) == "" {
			require.Equal(t, map[string]string{name: value}, again)
		} else {
			require.Empty(t, again)
		}
	})
}
