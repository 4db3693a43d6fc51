package main

import (
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/demo"
)

// letters returns the content of an SVG's text elements, without spaces.
func letters(t *testing.T, picture string) string {
	t.Helper()
	var all strings.Builder
	inText := false
	for decoder := xml.NewDecoder(strings.NewReader(picture)); ; {
		next, err := decoder.Token()
		if errors.Is(err, io.EOF) {
			return strings.ReplaceAll(all.String(), " ", "")
		}
		require.NoError(t, err)
		switch next := next.(type) {
		case xml.StartElement:
			require.NotEqual(t, "script", next.Name.Local)
			inText = next.Name.Local == "text"
		case xml.CharData:
			if inText {
				all.Write(next)
			}
		}
	}
}

func TestRecordingMatchesTheCurrentDemo(t *testing.T) {
	t.Parallel()
	picture, err := os.ReadFile("../../../docs/pictures/demo.svg")
	require.NoError(t, err)
	require.Less(t, len(picture), 600_000, "the README loads it")
	shown := letters(t, string(picture))
	for _, scene := range demo.Scenes() {
		for _, text := range append(scene.Commands, scene.Title, scene.Sentence) {
			found := strings.Contains(shown, strings.ReplaceAll(text, " ", ""))
			require.True(t, found, "the recording lacks %q: run make picture-demo", text)
		}
	}
	require.Empty(t, token.FindString(strings.ReplaceAll(shown, "#token=…", "")))
}

func TestRecordingHasNoTokensAndNoLongPauses(t *testing.T) {
	t.Parallel()
	now := time.Unix(0, 0)
	recorded := &tape{now: func() time.Time { return now }}
	for _, shown := range []struct {
		text  string
		lasts time.Duration
	}{
		{"starting", 5 * time.Second},
		{"http://127.0.0.1:1/console/\x1b[2m#token=se.cr-et\x1b[0m", time.Hour},
		{"a flicker", time.Millisecond},
		{"<all> " + stillHas, time.Second},
		{"the end", 0},
	} {
		fmt.Fprint(recorded, "\n\n\x1b[H")
		fmt.Fprint(recorded, "\x1b[H"+shown.text+"\x1b[K\x1b[J")
		now = now.Add(shown.lasts)
	}
	f, err := edit(recorded.frames)
	require.NoError(t, err)
	require.Equal(t, startingMax+frameMax+time.Second+lastFrame, f.length)
	require.Equal(t, "$flotillademo"+"starting"+"http://127.0.0.1:1/console/#token=…"+"<all>doneexactlyonce"+"theend", strings.ReplaceAll(letters(t, f.svg()), "\n", ""))
	require.Contains(t, f.svg(), fmt.Sprintf("#r0{transform:translateY(%dpx)", -2*height), "without motion it shows the third frame")

	_, err = edit(recorded.frames[:3])
	require.ErrorContains(t, err, stillHas)
}
