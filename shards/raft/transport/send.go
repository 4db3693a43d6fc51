package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/flotillakv/flotilla/internal/pacing"
)

const (
	// pieceBytes is the size of each write. writeTimeout applies per piece, so a large batch can take longer on a slow network.
	pieceBytes = 1 << 20
	// doneTimeout is how long the receiver may take to store a snapshot after its last chunk.
	doneTimeout = time.Minute

	snapshotRateMin = 64 << 10
)

var errChunkRefused = errors.New("a snapshot chunk was rejected")

// sender writes the frames of a connection. Neither it nor the connections that embed it are safe for concurrent use. The Raft
// library uses each connection from one goroutine.
type sender struct {
	conn    net.Conn
	release func() bool
	stopped <-chan struct{} // closed when the context that dragonboat supplied is done
	limiter *rate.Limiter   // nil if there is no rate limit
	open    prometheus.Gauge
	sent    prometheus.Counter
	buf     []byte
}

func newSender(ctx context.Context, conn net.Conn, release func() bool, m *metrics, k kind) *sender {
	s := &sender{conn: conn, release: release, stopped: ctx.Done(), open: m.open(directionOut, k), sent: m.sent(k)}
	s.open.Inc()
	return s
}

// Close ends the connection.
func (s *sender) Close() {
	s.release()
	_ = s.conn.Close()
	s.open.Dec()
}

// frame returns a frame buffer for the given maximum payload size.
func (s *sender) frame(payload int) []byte {
	if cap(s.buf) > keepBytesMax {
		s.buf = nil
	}
	if need := frameHeaderBytes + payload; need > cap(s.buf) {
		s.buf = make([]byte, max(need, 2*cap(s.buf)))
	}
	return s.buf[:frameHeaderBytes+payload]
}

// send fills in a frame's header, and writes the frame to the connection.
func (s *sender) send(frame []byte, bytesMax int) error {
	if size := len(frame) - frameHeaderBytes; size == 0 || size > bytesMax {
		return &frameSizeError{size: size, max: bytesMax}
	}
	sealFrame(frame)
	piece := pieceBytes
	if s.limiter != nil {
		piece = s.limiter.Burst()
	}

	for len(frame) > 0 {
		n := min(len(frame), piece)
		if err := s.throttle(n); err != nil {
			return err
		}
		if err := s.conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
			return err
		}
		n, err := s.conn.Write(frame[:n])
		s.sent.Add(float64(n))
		if err != nil {
			return err
		}
		frame = frame[n:]
	}
	return nil
}

// throttle waits until n bytes may be sent.
func (s *sender) throttle(n int) error {
	if s.limiter == nil {
		return nil
	}
	if delay := s.limiter.ReserveN(time.Now(), n).Delay(); delay > 0 && !pacing.SleepOrStop(s.stopped, delay) {
		return context.Canceled
	}
	return nil
}

// newSnapshotLimiter returns the limiter for the combined rate at which a node sends snapshots. A single write may use only about
// 10 ms worth of that rate. All concurrent snapshots therefore keep making progress, and none is mistaken for a stalled transfer.
func newSnapshotLimiter(bytesPerSecond int64) *rate.Limiter {
	if bytesPerSecond <= 0 {
		return nil
	}
	bytesPerSecond = max(bytesPerSecond, snapshotRateMin)
	turn := min(max(bytesPerSecond/100, 4<<10), pieceBytes)
	return rate.NewLimiter(rate.Limit(bytesPerSecond), int(turn))
}

// snapshotConn is a connection for a snapshot. It implements
// raftio.ISnapshotConnection.
type snapshotConn struct{ *sender }

// SendChunk implements raftio.ISnapshotConnection. dragonboat treats a snapshot as delivered once SendChunk succeeds for the last
// chunk. For that chunk, SendChunk therefore waits until the receiver confirms that it has stored the whole snapshot. After an
// error, the connection is unusable.
func (c *snapshotConn) SendChunk(chunk pb.Chunk) error {
	frame := c.frame(chunk.Size())
	n, err := chunk.MarshalTo(frame[frameHeaderBytes:])
	if err != nil {
		return fmt.Errorf("encode a chunk of a snapshot: %w", err)
	}
	if err := c.send(frame[:frameHeaderBytes+n], chunkBytesMax); err != nil {
		return err
	}
	if !chunk.IsLastChunk() {
		return nil
	}
	if err := c.conn.SetReadDeadline(time.Now().Add(doneTimeout)); err != nil {
		return err
	}
	var reply [1]byte
	if _, err := c.conn.Read(reply[:]); err != nil {
		return fmt.Errorf("wait until the snapshot is stored: %w", err)
	}
	if reply[0] != snapshotDone {
		return errChunkRefused
	}
	return nil
}
