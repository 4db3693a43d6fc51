package flotilla

import (
	"encoding/binary"
	"io"
)

// messagePrefixBytes is the size of a stream message's prefix, which holds its flags and length.
const messagePrefixBytes = 5

// wholeMessages wraps a streaming request body to join each prefix with its message. Connect writes them
// separately, which would add the latency of an extra frame, system call and wake-ups.
type wholeMessages struct {
	io.ReadCloser
	prefix [messagePrefixBytes]byte
	begun  int    // prefix bytes read
	left   uint32 // message bytes remaining
}

// Read implements io.Reader. It waits for the rest of a partial message, which always follows immediately.
func (w *wholeMessages) Read(p []byte) (n int, err error) {
	for {
		more, err := w.ReadCloser.Read(p[n:])
		w.follow(p[n : n+more])
		n += more
		if err != nil || n == len(p) || w.begun == 0 && w.left == 0 {
			return n, err //nolint:wrapcheck // passes the error through
		}
	}
}

// follow keeps track of where messages begin and end.
func (w *wholeMessages) follow(data []byte) {
	for len(data) > 0 {
		if w.left > 0 {
			n := min(uint64(w.left), uint64(len(data)))
			w.left -= uint32(n)
			data = data[n:]
			continue
		}
		n := copy(w.prefix[w.begun:], data)
		w.begun += n
		data = data[n:]
		if w.begun == messagePrefixBytes {
			w.begun, w.left = 0, binary.BigEndian.Uint32(w.prefix[1:])
		}
	}
}
