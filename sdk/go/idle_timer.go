package flotilla

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"
)

// errSilent means that the server's heartbeats have stopped.
var errSilent = errors.New("no heartbeat received on the stream")

// silencesMax is the number of missed heartbeats after which a connection is considered dead.
const silencesMax = 3

// silenceMax returns a stream's idle timeout, or 0 if the server advertises no heartbeat interval.
func silenceMax(header http.Header) time.Duration {
	seconds, err := strconv.ParseFloat(header.Get("Flotilla-Silence-Max"), 64)
	if err != nil || !(seconds > 0 && seconds < 1e6) {
		return 0
	}
	return silencesMax * time.Duration(seconds*float64(time.Second))
}

// An idleTimer cancels a silent call. A proxy can keep a connection open after its backend has died.
type idleTimer struct {
	end context.CancelCauseFunc
	// timeout is the maximum wait for a message. 0 disables the timer.
	timeout time.Duration
	timer   *time.Timer
}

// start arms the timer.
func (l *idleTimer) start() {
	if l.timeout > 0 {
		l.timer = time.AfterFunc(l.timeout, func() { l.end(errSilent) })
	}
}

func (l *idleTimer) stop() {
	if l.timer != nil {
		l.timer.Stop()
		l.timer = nil
	}
}
