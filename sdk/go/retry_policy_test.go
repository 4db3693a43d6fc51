package flotilla

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// This test measures how long each kind of error is retried, up to an hour.
func TestRetryDurationOfEachError(t *testing.T) {
	t.Parallel()
	const forGood = time.Hour
	told := func(reason flotillav1.Reason) error { return &Error{Reason: reason} }
	for name, it := range map[string]struct {
		err         error
		atFirst     time.Duration // how long the error is retried if no attempt has succeeded yet
		later       time.Duration
		pauseAtMost time.Duration
	}{
		"an outage":                    {err: unreachable(errors.New("refused"), false), atFirst: forGood, later: forGood, pauseAtMost: 2 * time.Second},
		"a change of leaders":          {err: told(flotillav1.Reason_REASON_NOT_LEADER), atFirst: forGood, later: forGood, pauseAtMost: 2 * time.Second},
		"a tenant that is suspended":   {err: told(flotillav1.Reason_REASON_TENANT_SUSPENDED), atFirst: forGood, later: forGood, pauseAtMost: rejectedBackoffMax},
		"a permission that is missing": {err: told(flotillav1.Reason_REASON_PERMISSION_DENIED), later: forGood, pauseAtMost: rejectedBackoffMax},
		"a limit that is reached":      {err: told(flotillav1.Reason_REASON_QUOTA_EXCEEDED), atFirst: forGood, later: forGood, pauseAtMost: rejectedBackoffMax},
		"a wrong certificate":          {err: &Error{Code: connect.CodeFailedPrecondition, misconfigured: true}, later: forGood, pauseAtMost: rejectedBackoffMax},
		"an unknown credential":        {err: told(flotillav1.Reason_REASON_UNAUTHENTICATED), later: unknownMax, pauseAtMost: rejectedBackoffMax},
		"an unknown namespace":         {err: told(flotillav1.Reason_REASON_NAMESPACE_NOT_FOUND), later: unknownMax, pauseAtMost: rejectedBackoffMax},
		"an invalid name":              {err: told(flotillav1.Reason_REASON_INVALID_FIELD)},
		"a client that was closed":     {err: unreachable(ErrClosed, false)},
		"no error of the server":       {err: errors.New("a bug")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				for worked, lasts := range map[bool]time.Duration{false: it.atFirst, true: it.later} {
					l, begun, tries := new(Client).newRetryLoop(worked), time.Now(), 0
					for time.Since(begun) < forGood {
						pause, again := l.shouldRetry(it.err)
						if !again {
							break
						}
						require.LessOrEqual(t, pause, it.pauseAtMost)
						tries++
						<-time.After(pause)
					}
					require.InDelta(t, lasts.Minutes(), time.Since(begun).Minutes(), 0.2, "worked before: %v", worked)
					require.Less(t, time.Duration(tries), 20+8*lasts/time.Second, "pauses grow")
				}
			})
		})
	}
}
