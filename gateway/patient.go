package gateway

import (
	"context"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/intercept"
)

// patient looks after calls whose callers wait for something: they end with the caller's
// credential, and when the node begins to stop, which is when others have to be asked.
type patient struct {
	auth *intercept.Authenticator
	// whenStopping has a function called when the node begins to stop, unless it is taken
	// back before.
	whenStopping func(func()) (takeBack func() bool)
}

// intercept is for unary calls: streams look after themselves.
func (p patient) intercept(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		if intercept.WaitOf(req.Any()) == 0 {
			return next(ctx, req)
		}
		intercept.HaveRead(ctx)
		served, cancel := p.whileServed(ctx)
		defer cancel()
		response, err := next(served, req)
		if err != nil && served.Err() != nil && ctx.Err() == nil {
			return nil, context.Cause(served)
		}
		return response, err
	}
}

// whileServed is Authenticator.WhileServed for this server.
func (p patient) whileServed(ctx context.Context) (context.Context, context.CancelFunc) {
	return p.auth.WhileServed(ctx, p.whenStopping)
}
