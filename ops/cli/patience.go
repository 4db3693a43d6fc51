package cli

import (
	"time"

	"connectrpc.com/connect"
)

// unknownMax is for how long an API key, a tenant or a namespace may be unknown until it is taken to be gone.
const unknownMax = 5 * time.Minute

// patience decides whether to repeat a call that has worked before, as the SDK does for watches. The zero value has seen
// no failure.
type patience struct{ unknownSince time.Time }

// goesOn reports whether the call may yet succeed after an error.
func (p *patience) goesOn(err error) bool {
	code, answered := codeOf(err)
	if code != connect.CodeUnauthenticated && code != connect.CodeNotFound {
		p.unknownSince = time.Time{}
		return answered && code != connect.CodeInvalidArgument
	}
	if p.unknownSince.IsZero() {
		p.unknownSince = time.Now()
	}
	return time.Since(p.unknownSince) <= unknownMax
}
