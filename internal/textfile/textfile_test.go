package textfile_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/textfile"
)

// Editors write byte order marks, and some shells write UTF-16.
func TestTextEncodings(t *testing.T) {
	t.Parallel()
	for data, want := range map[string]string{
		"flk_a":                               "flk_a",
		"":                                    "",
		"\xef\xbb\xbfflk_a\r\n":               "flk_a\r\n",
		"\xff\xfef\x00l\x00k\x00\r\x00\n\x00": "flk\r\n",
		"\xfe\xff\x00f\x00l\x00k":             "flk",
		"\xff\xfe\x3d\xd8\x00\xde":            "\U0001f600",
	} {
		path := filepath.Join(t.TempDir(), "text")
		require.NoError(t, os.WriteFile(path, []byte(data), 0o600))
		got, err := textfile.Read(path)
		require.NoError(t, err)
		require.Equal(t, want, string(got), "%q", data)
	}
}
