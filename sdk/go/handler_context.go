package flotilla

import (
	"context"
	"sync/atomic"
)

// A handlerContext is the context of a message's handler. It records whether the handler could have noticed a cancellation,
// because a handler that returns nil afterward may have stopped early, whereas one that never looked has run to its end.
type handlerContext struct {
	context.Context //nolint:containedctx // it is a context itself

	watched atomic.Bool
}

// Done implements context.Context.
func (c *handlerContext) Done() <-chan struct{} {
	c.watched.Store(true)
	return c.Context.Done()
}

// Err implements context.Context.
func (c *handlerContext) Err() error {
	err := c.Context.Err()
	if err != nil {
		c.watched.Store(true)
	}
	return err
}

// interruption returns the cause of the cancellation, if the handler may have stopped because of it.
func (c *handlerContext) interruption() error {
	if !c.watched.Load() {
		return nil
	}
	return context.Cause(c.Context)
}
