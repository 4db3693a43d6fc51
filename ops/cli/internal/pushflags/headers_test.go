package pushflags

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

func TestErrorsAboutHeadersDoNotRevealHeaderValues(t *testing.T) {
	t.Parallel()
	env := &term.Env{In: strings.NewReader(""), LookupEnv: func(string) (string, bool) { return "", false }}
	for _, flags := range []headerFlags{
		{secret: []string{"hunter2"}},
		{secret: []string{"A=hunter2:x"}},
		{secret: []string{"A: hunter2\nB: c"}},
		{secret: []string{"A: hunter2", "A: hunter2"}},
		{secret: []string{"A: hunter2"}, plain: []string{"a: b"}},
		{variables: []string{"A=hunter2"}},
		{file: "-"},
	} {
		_, _, err := flags.parse(env)
		require.Error(t, err, flags)
		require.NotContains(t, err.Error(), "hunter2")
	}
}

func FuzzParseHeaders(f *testing.F) {
	f.Add("A: b:c\r\n Authorization :Bearer x")
	f.Fuzz(func(t *testing.T, text string) {
		headers, _ := parseHeaders(strings.Split(text, "\n"))
		for name, value := range headers {
			require.False(t, strings.ContainsAny(name+value, "\r\n\x00"))
			again, err := parseHeaders([]string{name + ": " + value})
			require.NoError(t, err)
			require.Equal(t, map[string]string{name: value}, again)
		}
	})
}
