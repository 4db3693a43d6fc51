package rest

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConditionOf(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		match, noneMatch []string // the header values
		holds, fails     []uint64 // revisions at which the condition holds or fails; 0 is a missing key
		wrong            string
	}{
		{holds: []uint64{0, 7}},
		{match: []string{`"7"`}, holds: []uint64{7}, fails: []uint64{0, 8}},
		{match: []string{`7`}, holds: []uint64{7}, fails: []uint64{0, 8}},
		{match: []string{`"7", "8"`}, holds: []uint64{7, 8}, fails: []uint64{0, 9}},
		{match: []string{`"7"`, `"8"`}, holds: []uint64{7, 8}, fails: []uint64{0, 9}},
		{match: []string{`,"7" ,, "a, \"8"`, `"8"`}, wrong: "If-Match"},
		{match: []string{`,"7" ,, "a, 8",`, `"9"`}, holds: []uint64{7, 9}, fails: []uint64{0, 8}},
		{match: []string{`*`}, holds: []uint64{7}, fails: []uint64{0}},
		{match: []string{`W/"7"`}, fails: []uint64{0, 7}},
		{match: []string{`W/"7", "8"`}, holds: []uint64{8}, fails: []uint64{0, 7}},
		{match: []string{`"0", "-7", "07", "yesterday", ""`}, fails: []uint64{0, 7}},
		{noneMatch: []string{`*`}, holds: []uint64{0}, fails: []uint64{7}},
		{noneMatch: []string{`"7"`}, holds: []uint64{0, 8}, fails: []uint64{7}},
		{noneMatch: []string{`W/"7"`, `"8"`}, holds: []uint64{0, 9}, fails: []uint64{7, 8}},
		{match: []string{`*`}, noneMatch: []string{`"7"`}, holds: []uint64{8}, fails: []uint64{0, 7}},
		{match: []string{`"7", "8"`}, noneMatch: []string{`"7"`}, holds: []uint64{8}, fails: []uint64{0, 7}},
		{match: []string{`"7"`}, noneMatch: []string{`*`}, fails: []uint64{0, 7}},
		{match: []string{`*`}, noneMatch: []string{`*`}, fails: []uint64{0, 7}},
		{match: []string{`"7`}, wrong: "If-Match"},
		{match: []string{`yesterday`}, wrong: "If-Match"},
		{match: []string{`"7", *`}, wrong: "If-Match"},
		{match: []string{` `}, wrong: "If-Match"},
		{noneMatch: []string{` `}, wrong: "If-None-Match"},
		{match: []string{strings.Repeat(`"7",`, conditionTagsMax+1)}, wrong: "If-Match"},
	} {
		r := httptest.NewRequest(http.MethodPut, "/v1/kv/a", nil)
		for name, lines := range map[string][]string{"If-Match": test.match, "If-None-Match": test.noneMatch} {
			for _, line := range lines {
				r.Header.Add(name, line)
			}
		}
		got, err := conditionOf(r)
		if test.wrong != "" {
			require.ErrorContains(t, err, test.wrong, "%+v", test)
			continue
		}
		require.NoError(t, err, "%+v", test)
		for _, revision := range test.holds {
			require.True(t, got.holds(revision), "%+v at %d", test, revision)
		}
		for _, revision := range test.fails {
			require.False(t, got.holds(revision), "%+v at %d", test, revision)
		}
	}
}

func TestMatches(t *testing.T) {
	t.Parallel()
	for header, want := range map[string]bool{"": false, "*": true, `"7"`: true, `"6", "7"`: true, `"77"`: false, `7`: false, `"6,7", "8"`: false} {
		require.Equal(t, want, matches(header, 7, true), header)
		require.Equal(t, want, matches(header, 7, false), header)
	}
	require.True(t, matches(`"6", W/"7"`, 7, true))
	require.False(t, matches(`"6", W/"7"`, 7, false))
}
