//go:build linux

package applications

import (
	"context"
	"sync"
	"testing"
	"time"
)

// workers are background loops that run until the stop method is called or the test ends.
type workers struct {
	group   sync.WaitGroup
	cancels []context.CancelFunc
}

// repeat calls the step function repeatedly in a new goroutine, with a pause after each call.
func (w *workers) repeat(t *testing.T, pause time.Duration, step func(context.Context)) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	w.cancels = append(w.cancels, cancel)
	t.Cleanup(w.group.Wait)
	w.group.Go(func() {
		for {
			step(ctx)
			select {
			case <-ctx.Done():
				return
			case <-time.After(pause):
			}
		}
	})
}

func (w *workers) stop() {
	for _, cancel := range w.cancels {
		cancel()
	}
	w.group.Wait()
}
