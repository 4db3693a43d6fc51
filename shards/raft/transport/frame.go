package transport

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"slices"
	"time"
)

// After the handshake, a connection carries one frame per message batch or snapshot chunk. Numbers are big-endian, and
// checksums are CRC-32C. The header has its own checksum, so that a corrupt length is detected immediately, instead of after
// waiting for bytes that never arrive.
//
//	 0  4  n, length of the payload, at least 1
//	 4  4  checksum of the payload
//	 8  4  checksum of the first 8 bytes
//	12  n  payload
//
// On a snapshot connection, the receiver sends one byte, snapshotDone, after it has accepted the last chunk. If it rejects a
// chunk, it closes the connection instead.
const (
	frameHeaderBytes = 12
	snapshotDone     = 1

	// The Raft library batches messages up to 64 MiB, and sends a larger message alone. A chunk contains up to 2 MiB of
	// a snapshot, plus metadata.
	batchBytesMax = 64<<20 + 4<<20
	chunkBytesMax = 4 << 20

	// growBytes is a frame's initial buffer size. The buffer grows as data arrives.
	growBytes = 1 << 20
	// keepBytesMax is the largest buffer that is kept for the next frame.
	keepBytesMax = 4 << 20
	readerBytes  = 64 << 10
)

var errFrameHeader = errors.New("the header of a frame is damaged")

// frameSizeError reports a frame that is empty or too large.
type frameSizeError struct{ size, max int }

func (e *frameSizeError) Error() string {
	return fmt.Sprintf("a frame of %d bytes is outside of 1 to %d", e.size, e.max)
}

// sealFrame writes the header of a frame whose payload is already in place.
func sealFrame(frame []byte) {
	payload := frame[frameHeaderBytes:]
	binary.BigEndian.PutUint32(frame, uint32(len(payload)))
	binary.BigEndian.PutUint32(frame[4:], crc32.Checksum(payload, castagnoli))
	binary.BigEndian.PutUint32(frame[8:], crc32.Checksum(frame[:8], castagnoli))
}

// frameReader reads the frames of a connection.
type frameReader struct {
	timed *timeoutReader
	in    *bufio.Reader
	max   int
	// idle limits how long the reader waits for the next frame. Once a frame has begun, stallTimeout limits each pause instead.
	idle time.Duration
	buf  []byte
}

func newFrameReader(conn net.Conn, bytesMax int, idle time.Duration) *frameReader {
	timed := &timeoutReader{conn: conn}
	return &frameReader{
		timed: timed, in: bufio.NewReaderSize(timed, readerBytes),
		max: bytesMax, idle: idle,
	}
}

// next returns the next frame's payload, which is valid until the next call. It returns io.EOF if the
// connection ends between frames.
func (f *frameReader) next() ([]byte, error) {
	f.timed.timeout = f.idle
	var header [frameHeaderBytes]byte
	if _, err := io.ReadFull(f.in, header[:]); err != nil {
		return nil, err
	}
	if binary.BigEndian.Uint32(header[8:]) != crc32.Checksum(header[:8], castagnoli) {
		return nil, errFrameHeader
	}
	size := int(binary.BigEndian.Uint32(header[:]))
	if size == 0 || size > f.max {
		return nil, &frameSizeError{size: size, max: f.max}
	}
	f.timed.timeout = stallTimeout
	if err := f.fill(size); err != nil {
		return nil, err
	}
	if binary.BigEndian.Uint32(header[4:]) != crc32.Checksum(f.buf, castagnoli) {
		return nil, errChecksum
	}
	return f.buf, nil
}

// fill reads a payload of the given size. It grows the buffer only as data arrives, so a peer cannot make this node allocate much
// memory just by announcing a large frame.
func (f *frameReader) fill(size int) error {
	if cap(f.buf) > keepBytesMax {
		f.buf = nil
	}
	f.buf = f.buf[:0]
	for have := 0; have < size; have = len(f.buf) {
		part := min(size-have, max(growBytes, have))
		f.buf = slices.Grow(f.buf, part)[:have+part]
		if _, err := io.ReadFull(f.in, f.buf[have:]); err != nil {
			if errors.Is(err, io.EOF) {
				return io.ErrUnexpectedEOF
			}
			return err
		}
	}
	return nil
}

// timeoutReader limits the time of each read of a connection.
type timeoutReader struct {
	conn    net.Conn
	timeout time.Duration
}

func (r *timeoutReader) Read(b []byte) (int, error) {
	if err := r.conn.SetReadDeadline(time.Now().Add(r.timeout)); err != nil {
		return 0, err
	}
	return r.conn.Read(b)
}
