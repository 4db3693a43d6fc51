package flotilla

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
)

func TestClientOpensFewConnectionsDuringAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := newPipeNetwork(t, func(http.ResponseWriter, *http.Request) {}, nil, nil)
		n.down.Store(true)
		ctx, cancel := context.WithCancel(t.Context())
		const callers, every = 10, 500 * time.Millisecond // imitates the retries of an application's watches, consumers and leases
		var retrying sync.WaitGroup
		defer func() { cancel(); retrying.Wait() }()
		for range callers {
			retrying.Go(func() {
				for post(ctx, c, "http://localhost/") != nil && ctx.Err() == nil {
					pass(every)
				}
			})
			pass(every / callers)
		}
		pass(time.Minute)
		synctest.Wait()
		// Even the shortest backoff allows only 20 connection attempts in the first second, 40 more in the first ten seconds, and 120
		// after that. The client may also diagnose the failure 50 times, with three connections each. Together, that makes at most 330
		// connections. Without backoff, there would be 4,800.
		all, _ := n.dialed()
		require.Less(t, all, 330)

		n.down.Store(false)
		back := time.Now()
		retrying.Wait()
		require.LessOrEqual(t, time.Since(back), outagePauseMax+every, "all have found the server")
	})
}

// lastingOutage returns an ongoing outage that started a minute ago.
func lastingOutage(err error) *outage {
	o := new(outage)
	for range 60 {
		pass(time.Second)
		o.failed(err)
	}
	return o
}

func TestRequestDuringBackoffIsReportedAsNotApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
		require.ErrorIs(t, lastingOutage(refused).check(), syscall.ECONNREFUSED)
		for _, cause := range []error{refused, io.EOF, io.ErrUnexpectedEOF} {
			err := lastingOutage(cause).check()
			require.ErrorContains(t, err, cause.Error())
			require.NotErrorIs(t, err, io.EOF, "connect would replace it")
			err = fromConnect(connect.NewError(connect.CodeUnavailable, err))
			require.False(t, OutcomeUnknown(err))
			_, again := retryable(err)
			require.True(t, again)
		}
	})
}

func TestNewOutageStartsWithoutBackoff(t *testing.T) {
	for name, between := range map[string]func(*outage){
		"after an answer":    (*outage).end,
		"after a quiet time": func(*outage) { pass(backoffResetAfter + time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := lastingOutage(io.EOF)
				require.True(t, o.mayDiagnose())
				require.False(t, o.mayDiagnose())
				between(o)
				require.NoError(t, o.check())
				o.failed(io.EOF)
				require.NoError(t, o.check())
				require.True(t, o.mayDiagnose())
			})
		})
	}
}
