package pacing

import (
	"context"
	"time"
)

// Sleep waits for d, or until ctx is done. It returns false if ctx is done, even if d is not positive.
func Sleep(ctx context.Context, d time.Duration) bool {
	if d > 0 { // Done may allocate
		SleepOrStop(ctx.Done(), d)
	}
	return ctx.Err() == nil
}

// SleepOrStop is like Sleep, for code that is stopped by closing a channel.
func SleepOrStop(stop <-chan struct{}, d time.Duration) bool {
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-stop:
		}
	}
	select {
	case <-stop:
		return false
	default:
		return true
	}
}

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
