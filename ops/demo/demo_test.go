package demo

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestScenesFitTheirSlides(t *testing.T) {
	t.Parallel()
	for _, scene := range Scenes() {
		require.LessOrEqual(t, width(scene.Sentence), pictureColumns, scene.Sentence)
		require.LessOrEqual(t, len(scene.Commands), commandRows, scene.Title)
		for _, command := range scene.Commands {
			require.LessOrEqual(t, width("$ "+command), pictureColumns, command)
		}
	}
}

func TestBoxesStayAlignedWithAnyContent(t *testing.T) {
	t.Parallel()
	drawn := beside(1, box(good, 12, "n1", bar(good, 1, 2, 8), bad.of("far too")+" long"), box(bad, 12, "a long title", "✗"))
	require.Equal(t, `╭─ n1 ─────╮ ╭╌ a lon… ╌╮
│ ████░░░░ │ ╎ ✗        ╎
│ far too… │ ╰╌╌╌╌╌╌╌╌╌╌╯
╰──────────╯`, unstyled(strings.Join(drawn, "\n")))
	require.Equal(t, "▁·▄▇", unstyled(sparkline([]int{1, 0, 5, 10})))
}

func TestMessageTallyDetectsLossesAndDuplicates(t *testing.T) {
	t.Parallel()
	got := count(map[string]string{"001": "1", "002": "2", "004": "1"}, []string{"003", "004"})
	require.Equal(t, "■2✗2·", string(got.marks[:5]))
	require.Equal(t, tally{marks: got.marks, once: 1, twice: 2, dead: 1, open: mails - 4}, got)
}

func TestSmallTerminalDoesNotTruncateLinks(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	s := &screen{out: &out, size: func() (int, int) { return 10, 6 }}
	link := "http://" + strings.Repeat("x", 13)
	slide := []string{strong.of("a long heading"), "rule", "", "picture", accent.of("%s", link), "", "Enter"}
	s.draw(t.Context(), slide)
	s.draw(t.Context(), slide) // the same frame is not written twice
	require.Equal(t, "\x1b[Ha long h…\x1b[K\npicture\x1b[K\n"+link+"\nEnter\x1b[K\x1b[J", out.String())
}

func TestBlockedOutputDoesNotPreventCancellation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		unread, out := io.Pipe()
		var failure error
		s := &screen{out: out, fail: func(err error) { failure = err }}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		s.add(ctx, "nobody reads this")
		require.NoError(t, failure)
		require.NoError(t, unread.Close())
		s.add(t.Context(), "nor this")
		require.ErrorIs(t, failure, io.ErrClosedPipe)
	})
}

func TestEnterKeySkipsPausesButNotThePromptAfterAScene(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancelCause(t.Context())
		keys, typed := io.Pipe()
		press := func() { _, _ = io.WriteString(typed, "\n") } // never blocks, because the stage is always reading
		s := &stage{screen: &screen{out: io.Discard, size: func() (int, int) { return Columns, Rows }}}
		s.listen(keys, end)
		s.open(ctx, "heading", "sentence", nil)
		began := time.Now()

		time.AfterFunc(time.Second, press)
		s.pause(ctx, time.Hour)
		s.pause(ctx, time.Hour)
		require.Less(t, time.Since(began), 2*time.Second)

		time.AfterFunc(time.Minute, press)
		require.NoError(t, s.ask(ctx, "goes on", nil))
		require.Greater(t, time.Since(began), time.Minute)

		require.NoError(t, typed.Close())
		require.ErrorIs(t, s.ask(ctx, "goes on", nil), errKeysEnded)
	})
}

func TestTimeoutErrorSaysWhatTheDemoWasWaitingFor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &stage{screen: &screen{out: io.Discard}}
		err := s.until(t.Context(), "a node leads", func() (bool, error) { return false, nil })
		require.EqualError(t, err, "wait until a node leads: timed out after 1m0s")
		broken := errors.New("broken")
		require.ErrorIs(t, s.until(t.Context(), "a node leads", func() (bool, error) { return true, broken }), broken)
	})
}
