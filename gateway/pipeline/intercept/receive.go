package intercept

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/flotillakv/flotilla/shards"
)

// ReceiveEach handles the messages of a stream in order. It returns when the caller closes its side, handle fails,
// the credential is no longer valid, or the node stops. It does not cancel ctx, so started operations can finish.
func ReceiveEach[M any](ctx context.Context, receive func() (*M, error), handle func(*M) error) error {
	m := callFrom(ctx).middleware
	auth, stopping := m.Authenticator, m.running.Done()
	messages, failed := make(chan *M), make(chan error, 1)
	// The goroutine exits with the RPC, because receive then fails.
	go func() { failed <- forwardMessages(ctx, receive, messages) }()
	check := time.NewTimer(untilNextCheck())
	defer check.Stop()
	for {
		select {
		case <-check.C: // covers idle clients
			check.Reset(untilNextCheck())
			if err := auth.StillValid(ctx); err != nil {
				return err
			}
		case message := <-messages:
			if err := auth.StillValid(ctx); err != nil {
				return err
			}
			if err := handle(message); err != nil {
				return err
			}
		case err := <-failed:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		case <-stopping:
			return shards.ErrStopping
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// checkGrid aligns the checks of streams. Waking a thread costs more than a check, so thousands of idle streams share a few wake-ups.
const checkGrid = 50 * time.Millisecond

func untilNextCheck() time.Duration {
	return StillValidEvery - time.Duration(time.Now().UnixNano())%checkGrid
}

// forwardMessages sends received messages to the channel until receive fails.
func forwardMessages[M any](ctx context.Context, receive func() (*M, error), received chan<- *M) (err error) {
	defer Recovered(&err)
	for {
		message, err := receive()
		if err != nil {
			return err
		}
		select {
		case received <- message:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
