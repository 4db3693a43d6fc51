package flotilla

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// A message and its length prefix are returned in one read.
func TestMessageAndItsLengthPrefixAreReadTogether(t *testing.T) {
	t.Parallel()
	from, to := io.Pipe()
	body := &wholeMessages{ReadCloser: from}
	message := func(text string) []byte {
		return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(text))), text...)
	}
	go func() {
		for _, text := range []string{"first", "", "second"} {
			whole := message(text)
			_, _ = to.Write(whole[:messagePrefixBytes])
			if text != "" {
				_, _ = to.Write(whole[messagePrefixBytes:])
			}
		}
		_ = to.CloseWithError(errors.New("over"))
	}()
	buffer := make([]byte, 100)
	for _, text := range []string{"first", "", "second"} {
		n, err := body.Read(buffer)
		require.NoError(t, err)
		require.Equal(t, message(text), buffer[:n])
	}
	_, err := body.Read(buffer)
	require.EqualError(t, err, "over")
}

// pieces is a reader that returns at most one of its chunks per Read call.
type pieces [][]byte

func (p *pieces) Read(b []byte) (int, error) {
	if len(*p) == 0 {
		return 0, io.EOF
	}
	n := copy(b, (*p)[0])
	if (*p)[0] = (*p)[0][n:]; len((*p)[0]) == 0 {
		*p = (*p)[1:]
	}
	return n, nil
}

// No bytes are lost or changed for any combination of message size, write size and read size.
func TestWholeMessagesReaderPreservesAllBytes(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var written []byte
		for _, size := range rapid.SliceOfN(rapid.IntRange(0, 40), 0, 10).Draw(t, "messages") {
			written = append(binary.BigEndian.AppendUint32(append(written, 0), uint32(size)), bytes.Repeat([]byte{byte(size)}, size)...)
		}
		var from pieces
		for rest := written; len(rest) > 0; {
			n := rapid.IntRange(1, len(rest)).Draw(t, "written")
			from, rest = append(from, rest[:n]), rest[n:]
		}
		body := &wholeMessages{ReadCloser: io.NopCloser(&from)}
		var read []byte
		for {
			buffer := make([]byte, rapid.IntRange(1, 50).Draw(t, "read"))
			n, err := body.Read(buffer)
			read = append(read, buffer[:n]...)
			if err != nil {
				require.ErrorIs(t, err, io.EOF)
				break
			}
		}
		require.Equal(t, string(written), string(read))
	})
}
