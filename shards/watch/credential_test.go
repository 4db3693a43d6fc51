package watch_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// revokedDuringCheck is a credential that is revoked immediately after a check has found it valid. Further writes then happen before that
// check returns. In production, this can occur if the stream's goroutine is descheduled.
type revokedDuringCheck struct {
	writes  func()
	revoked bool
}

func (r *revokedDuringCheck) stillValid(context.Context) error {
	if r.revoked {
		return tenancy.ErrUnauthenticated
	}
	if r.writes != nil {
		r.revoked = true
		r.writes()
		synctest.Wait()
	}
	return nil
}

const unauthenticated = `canceled "the credential is missing or not valid"`

func TestEventsAfterACredentialIsRevokedAreNotDelivered(t *testing.T) {
	t.Parallel()
	for name, cfg := range map[string]watch.Config{"from the buffer": {}, "from history": {WatchBytesMax: 1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newShard(t, cfg)
				var credential revokedDuringCheck
				c := newClient(t, s, watch.StreamConfig{StillValid: credential.stillValid})
				c.create(keySpec("a"))
				c.next()
				credential.writes = func() {
					s.put("a", "secret")
					s.put("a", "another secret")
					c.Progress(1)
					c.ProgressAll()
				}
				require.Equal(t, []string{"1: " + unauthenticated + " resume=2 @1"}, c.next())
				_, err := c.Next(t.Context(), nil)
				require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
			})
		})
	}
}

func TestRevokedCredentialReceivesNoLaterEventsFromOtherNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var credential revokedDuringCheck
		c := newClient(t, newShard(t, watch.Config{}), watch.StreamConfig{StillValid: credential.stillValid})
		r, _ := relayOf(t, c.Stream, &watch.Accounts{})
		id, err := r.Take(&watch.Spec{})
		require.NoError(t, err)
		r.Put([]watch.Answer{{WatchID: id, Created: true, Revision: 8}})
		c.next()

		credential.revoked = true
		r.Put([]watch.Answer{eventsOf(id, event(9, "x", "secret")), {WatchID: id, Revision: 12}})
		require.Equal(t, []string{"1: " + unauthenticated + " resume=9 @8"}, c.next())
	})
}

func TestAnInterruptedCredentialCheckLosesNoEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		c := newClient(t, s, watch.StreamConfig{StillValid: context.Cause})
		c.create(keySpec("a"))
		c.next()
		s.put("a", "1")
		synctest.Wait()

		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		answers, err := c.Next(canceled, nil)
		require.ErrorIs(t, err, context.Canceled)
		require.Empty(t, answers)
		require.Equal(t, []string{"1: a=1/2 @2"}, c.next())
	})
}
