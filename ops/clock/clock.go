// Package clock provides intervals and sleeps that a context can cancel.
package clock

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
)

// Every yields immediately and then after each interval, until ctx is done.
func Every(ctx context.Context, interval time.Duration) func(yield func() bool) {
	return func(yield func() bool) {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for yield() {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
			}
		}
	}
}

// Sleep waits for d. It returns false if ctx is done.
func Sleep(ctx context.Context, d time.Duration) bool { return pacing.Sleep(ctx, d) }
