package flotilla

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/sdk/go/internal/balance"
)

// connectPatience is how long a request waits for a TCP connection if it can still try another instance. A machine that is off
// never responds, and the caller's deadline would pass before the dialer gives up.
const connectPatience = 500 * time.Millisecond

var errSlowConnect = errors.New("flotilla: the instance did not accept a connection in time")

// An attempt is one request to one instance.
type attempt struct {
	cancel context.CancelCauseFunc

	mu sync.Mutex
	// patience runs while the attempt waits for a connection.
	patience *time.Timer
	// connecting is true from the start of a dial until there is a connection, and connected once there has been one.
	connecting, connected bool
	dialed, over          bool
}

// sendAttempt sends a request to an address. If impatient is true, it gives up after connectPatience without a connection. The request
// was not sent if the outcome is balance.Unreachable.
func sendAttempt(base http.RoundTripper, req *http.Request, address string, impatient bool) (*http.Response, balance.Outcome, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	a := &attempt{cancel: cancel}
	addressed := req.Clone(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		ConnectStart: func(string, string) { a.startDial(impatient) },
		ConnectDone: func(_, _ string, err error) {
			if err == nil {
				a.update(func() { a.connecting = false })
			}
		},
		GotConn: func(httptrace.GotConnInfo) { a.update(func() { a.connecting, a.connected = false, true }) },
	}))
	if addressed.Host == "" { // the Host header still names the service
		addressed.Host = req.URL.Host
	}
	addressed.URL.Host = address
	response, err := base.RoundTrip(addressed)
	var unsent, untried bool
	a.update(func() { a.over, unsent, untried = true, !a.connected, !a.connected && !a.dialed })
	if err == nil {
		response.Body = onClose(response.Body, func() { cancel(nil) })
		return response, balance.Responded, nil
	}
	defer cancel(nil)
	deadline, hasDeadline := req.Context().Deadline()
	switch {
	case neverConnected(err), unsent && errors.Is(context.Cause(ctx), errSlowConnect):
		return nil, balance.Unreachable, err
	case hasDeadline && !time.Now().Before(deadline):
		return nil, balance.Failed, err
	case req.Context().Err() != nil, untried: // an invalid request fails before any connection is used
		return nil, balance.Canceled, err
	default:
		return nil, balance.Failed, err
	}
}

// startDial may be called after the request has got another connection, or has ended, because the transport dials in the background.
func (a *attempt) startDial(impatient bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.dialed = true; !impatient || a.connected || a.over || a.patience != nil {
		return
	}
	a.connecting = true
	a.patience = time.AfterFunc(connectPatience, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.connecting && !a.over {
			a.cancel(errSlowConnect)
		}
	})
}

func (a *attempt) update(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if change(); a.patience != nil && (a.over || !a.connecting) {
		a.patience.Stop()
	}
}

// onClose returns a body that also calls closed. The body of a response that switches protocols stays writable.
func onClose(body io.ReadCloser, closed func()) io.ReadCloser {
	if body == nil { // http.Client accepts this from a RoundTripper
		body = http.NoBody
	}
	wrapped := closeNotifier{body, closed}
	if w, ok := body.(io.Writer); ok {
		return struct {
			closeNotifier
			io.Writer
		}{wrapped, w}
	}
	return wrapped
}

type closeNotifier struct {
	io.ReadCloser
	closed func()
}

func (c closeNotifier) Close() error {
	defer c.closed()
	return c.ReadCloser.Close()
}
