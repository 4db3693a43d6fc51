package queue_test

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// getsHandle reports whether a duplicate gets the handle of an original that was sent at the given feature levels. 0 is the newest.
func getsHandle(t *testing.T, original, duplicate string, levels [2]uint32) bool {
	t.Helper()
	n := newTracked(t, &flotillav1.QueueSettings{})
	var handles [2]string
	for i, m := range text(original, duplicate) {
		n.OldLevel, m.DedupId = levels[i], "d"
		handles[i] = n.send(m)[0].GetHandle()
	}
	return handles[0] == handles[1]
}

func TestDuplicateWithAnEqualJSONValueGetsTheHandle(t *testing.T) {
	t.Parallel()
	const original = `{"to":"Жук <a&b> 😀\n\"","n":[1,0.5,1e21,0,9007199254740993],"o":{"a":true,"b":false}}`
	for duplicate, want := range map[string]bool{
		`{"o": {"b": false, "a": true, "c": null}, "n": [1.0, 5e-1, 1e+21, -0.0, 9007199254740993],
		  "to": "\u0416\u0443\u043a \u003ca\u0026b\u003e \ud83d\ude00\u000a\""}`: true,
		strings.Replace(original, "993", "992", 1):     false,
		strings.Replace(original, "[1,", "[10,", 1):    false,
		strings.Replace(original, "[1,", "[-1,", 1):    false,
		strings.Replace(original, "[1,", `["1",`, 1):   false,
		strings.Replace(original, "1,0.5", "0.5,1", 1): false,
		strings.Replace(original, "[", "[null,", 1):    false,
		strings.Replace(original, "Жук ", "Жук", 1):    false,
		original + "x": false,
	} {
		require.Equal(t, want, getsHandle(t, original, duplicate, [2]uint32{}), duplicate)
	}
	require.False(t, getsHandle(t, `{"a":1}`, `{"a": 1}`, [2]uint32{12, 12}), "replicas of the previous release compare bytes")
	require.True(t, getsHandle(t, `{"a": 1}`, `{"a": 1}`, [2]uint32{12, 0}), "a job from before the upgrade is still recognized")
}

func TestDuplicateWithAnotherSpellingOfATimestampGetsTheHandle(t *testing.T) {
	t.Parallel()
	for times, want := range map[[2]string]bool{
		{"10Z", "10.000Z"}:                   true,
		{"10.12Z", "10.120000+00:00"}:        true,
		{"10.120+02:00", "10.12+02:00"}:      true,
		{"10Z", "10.001Z"}:                   false,
		{"10.1Z", "10.01Z"}:                  false,
		{"10Z", "10+02:00"}:                  false,
		{"10Z", "10"}:                        false,
		{"10Z and more", "10.000Z and more"}: false,
	} {
		const start = `{"at":"2027-01-05T12:00:`
		require.Equal(t, want, getsHandle(t, start+times[0]+`"}`, start+times[1]+`"}`, [2]uint32{}), times)
	}
}

func FuzzDuplicateBody(f *testing.F) {
	f.Add(`{"a":[1e99999999999,"\\",{},[],-0.10],"a":null}`)
	f.Add(strings.Repeat("[", 40) + strings.Repeat("]", 40))
	f.Add("\"\xff\"")
	f.Fuzz(func(t *testing.T, body string) {
		if body == "" || len(body) > 1000 {
			return
		}
		require.True(t, getsHandle(t, body, body, [2]uint32{}))
		var indented bytes.Buffer
		if strings.Count(body, "[")+strings.Count(body, "{") < 32 && strings.ToValidUTF8(body, "") == body && json.Indent(&indented, []byte(body), "", " ") == nil {
			require.True(t, getsHandle(t, body, indented.String(), [2]uint32{}))
		}
	})
}
