package flotilla

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// snoozeMax is the server's limit on the delay of a nack.
const snoozeMax = 12 * time.Hour

// Snooze is returned by a handler to postpone its message without using an attempt. It is not reported as a failure.
// A delay above 12 hours returns ErrInvalid instead, which fails the attempt.
//
//	return flotilla.Snooze(5 * time.Minute)
//
// In a push handler, it is the same as RetryAfter, so the attempt counts.
func Snooze(delay time.Duration) error {
	if err := checkSnooze(delay); err != nil {
		return err
	}
	return &retryAfterError{error: fmt.Errorf("the handler snoozed the message for %v", delay), delay: max(delay, 0), snooze: true}
}

// Snooze returns the message to the queue for redelivery after delay, without using an attempt. It returns ErrInvalid above 12 hours.
func (m *Message) Snooze(ctx context.Context, delay time.Duration) error {
	if err := checkSnooze(delay); err != nil {
		return err
	}
	return m.NackWith(ctx, &NackOptions{Delay: max(delay, 0), Untried: true}) // a reason would record a failed attempt
}

// snoozeOf returns the delay if a handler's error is a snooze.
func snoozeOf(err error) (time.Duration, bool) {
	if retry, ok := errors.AsType[*retryAfterError](err); ok && retry.snooze && !errors.As(err, new(*permanentError)) {
		return retry.delay, true
	}
	return 0, false
}

func checkSnooze(delay time.Duration) error {
	if delay > snoozeMax {
		return invalid("delay", fmt.Sprintf("a snooze can last at most 12 h, not %v: snooze again when the message is redelivered", delay))
	}
	return nil
}
