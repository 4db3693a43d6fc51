package textfile_test

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/internal/textfile/bom"
)

// Editors write byte order marks, and some shells write UTF-16.
func TestTextEncodings(t *testing.T) {
	t.Parallel()
	for data, want := range map[string]string{
		"flk_a":                               "flk_a",
		"":                                    "",
		"\xef\xbb\xbfflk_a\r\n":               "flk_a\r\n",
		"\xff\xfef\x00l\x00k\x00\r\x00\n\x00": "flk\r\n",
		"a\xff":                               "a\xff",
		"\xef\xbb\xbfa\xff":                   "a\xff",
		"\xfe\xff\x00f\x00l\x00k":             "flk",
		"\xff\xfe\x3d\xd8\x00\xde":            "\U0001f600",
	} {
		path := filepath.Join(t.TempDir(), "text")
		require.NoError(t, os.WriteFile(path, []byte(data), 0o600))
		got, err := textfile.Read(path)
		require.NoError(t, err)
		require.Equal(t, want, string(got), "%q", data)
		require.Equal(t, want, bom.DecodeString(data), "%q", data)
		got, err = io.ReadAll(bom.NewReader(iotest.OneByteReader(strings.NewReader(data))))
		require.NoError(t, err)
		require.Equal(t, want, string(got), "%q", data)
	}
}

func TestTruncatedUTF16IsRejected(t *testing.T) {
	t.Parallel()
	for _, data := range []string{"\xff\xfea", "\xfe\xff\x00a\x00", "\xff\xfe\xef\xbf\xbd"} {
		_, err := bom.Decode([]byte(data))
		require.ErrorContains(t, err, "odd number of bytes", "%q", data)
	}
}
