package reports

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// request returns a wait for the document "d". Without an ID, it has no report.
func request(id string, version, rejected uint64, message string) *flotillav1.FetchConfigsRequest {
	req := &flotillav1.FetchConfigsRequest{Names: []string{"d"}, WatcherId: id, Subject: id}
	if id != "" {
		req.Reports = []*flotillav1.ConfigReport{{Name: "d", Version: version, RejectedVersion: rejected, Error: message}}
	}
	return req
}

// published returns the document with a version that is published now.
func published(version uint64) Document {
	return Document{Tenant: "t", Namespace: 1, Name: "d", Version: version, PublishTime: time.Now()}
}

func statusOf(t *testing.T, tracker *Tracker, d Document) *flotillav1.GetConfigStatusResponse {
	t.Helper()
	status, _, err := tracker.Status(t.Context(), d)
	require.NoError(t, err)
	return status
}

type counts struct{ confirmed, rejected, pending, lost, unknown uint32 }

func requireCounts(t *testing.T, want counts, tracker *Tracker, d Document) {
	t.Helper()
	s := statusOf(t, tracker, d)
	require.Equal(t, want, counts{s.GetConfirmed(), s.GetRejected(), s.GetPending(), s.GetLost(), s.GetUnknown()})
}

func advance(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestAWatcherIsCountedOnceBetweenItsWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker, d := New(Config{}), published(2)
		first := tracker.Begin("t", 1, request("a", 1, 0, ""))
		first.End(true, nil)
		advance(responseGrace - time.Second)
		requireCounts(t, counts{pending: 1}, tracker, d)

		second := tracker.Begin("t", 1, request("a", 1, 2, "bad"))
		requireCounts(t, counts{rejected: 1}, tracker, d)
		second.Cancel()
		requireCounts(t, counts{rejected: 1}, tracker, d)

		third := tracker.Begin("t", 1, request("a", 1, 0, ""))
		fourth := tracker.Begin("t", 1, request("a", 2, 0, ""))
		third.Cancel() // a cancellation can arrive after the next wait
		advance(2 * retention)
		requireCounts(t, counts{confirmed: 1}, tracker, d)

		fourth.Cancel()
		advance(cancelGrace)
		requireCounts(t, counts{}, tracker, d)
		require.Empty(t, tracker.tenants)
		require.Zero(t, tracker.bytes)
	})
}

func TestAWatcherThatIsSilentAfterAChangeIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker, d := New(Config{}), published(2)
		tracker.Begin("t", 1, request("crashed", 1, 0, "")).End(true, nil)
		tracker.Begin("t", 1, request("timed out", 1, 0, "")).End(false, nil)
		tracker.Begin("t", 1, request("failed", 1, 0, "")).End(true, errors.New("cut off"))
		advance(responseGrace)
		requireCounts(t, counts{lost: 1}, tracker, d)
		require.Equal(t, []string{"crashed"}, statusOf(t, tracker, d).GetLostSubjects())
		requireCounts(t, counts{}, tracker, published(3))
		advance(retention)
		require.Empty(t, tracker.tenants)
	})
}

func TestAWatcherThatDisconnectsWhileItAppliesAChangeIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker, d := New(Config{}), published(2)
		for _, id := range []string{"killed", "confirmed", "stopped"} {
			tracker.Begin("t", 1, request(id, 1, 0, "")).End(true, nil)
			tracker.Begin("t", 1, request(id, 1, 0, "")).End(false, nil)
			tracker.Begin("t", 1, request(id, 1, 0, "")).Cancel()
		}
		tracker.Begin("t", 1, request("confirmed", 2, 0, "")).Cancel()
		tracker.Stop("t", 1, request("stopped", 1, 0, ""))
		advance(cancelGrace)
		requireCounts(t, counts{pending: 1}, tracker, d)
		advance(responseGrace)
		requireCounts(t, counts{lost: 1}, tracker, d)
		require.Equal(t, []string{"killed"}, statusOf(t, tracker, d).GetLostSubjects())
		advance(retention)
		require.Empty(t, tracker.tenants)
	})
}

func TestAStoppedWatcherLeavesOnlyItsRejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker, d := New(Config{}), published(2)
		tracker.Begin("t", 1, request("done", 1, 0, "")).End(true, nil)
		tracker.Stop("t", 1, request("done", 2, 0, ""))
		tracker.Stop("t", 1, request("crashed", 1, 2, "x"+strings.Repeat("é", errorBytesMax)))
		tracker.Begin("t", 1, request("crashed", 1, 0, "")).Cancel() // the last request overtook this wait
		advance(retention - time.Second)
		requireCounts(t, counts{rejected: 1}, tracker, d)
		rejection := statusOf(t, tracker, d).GetRejections()[0]
		require.EqualValues(t, 1, rejection.GetExited())
		require.Equal(t, "x"+strings.Repeat("é", errorBytesMax/2-1), rejection.GetError())
		requireCounts(t, counts{}, tracker, published(3))
		advance(time.Second)
		require.Empty(t, tracker.tenants)
	})
}

func TestWatchersWithoutReportsAreUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker, d := New(Config{}), published(2)
		a, b := tracker.Begin("t", 1, request("", 0, 0, "")), tracker.Begin("t", 1, request("", 0, 0, ""))
		a.End(true, nil)
		b.End(true, nil)
		tracker.Begin("t", 1, request("", 0, 0, ""))
		requireCounts(t, counts{unknown: 2}, tracker, d)
		advance(responseGrace)
		requireCounts(t, counts{unknown: 1}, tracker, d)
	})
}

func TestStatusCoversOneDocumentOfOneNamespace(t *testing.T) {
	tracker := New(Config{})
	tracker.Begin("other", 1, request("a", 1, 0, ""))
	tracker.Begin("t", 2, request("a", 1, 0, ""))
	tracker.Begin("t", 1, &flotillav1.FetchConfigsRequest{Names: []string{"e"}})
	requireCounts(t, counts{}, tracker, published(1))
}

func TestATenantCannotUseAllTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker, d := New(Config{NodeID: "n", BytesMax: 1 << 20}), published(1)
		var waits []*Wait
		for i := range 2000 {
			waits = append(waits, tracker.Begin("t", 1, request(fmt.Sprint(i), 0, 1, fmt.Sprint("error ", i))))
		}
		require.Less(t, tracker.bytes, 1<<20/3)
		status := statusOf(t, tracker, d)
		require.Equal(t, map[string]string{"1": "has too many watchers to count"}, status.GetMissingNodes())
		require.Len(t, status.GetRejections(), rejectionsMax)
		require.Len(t, status.GetRejections()[0].GetSubjects(), subjectsMax)

		quiet := d
		quiet.Tenant = "quiet"
		tracker.Begin("quiet", 1, request("a", 1, 0, ""))
		requireCounts(t, counts{confirmed: 1}, tracker, quiet)

		for _, w := range waits {
			w.End(false, nil)
		}
		require.NotEmpty(t, statusOf(t, tracker, d).GetMissingNodes(), "the uncounted watchers will wait again")
		advance(responseGrace)
		require.Empty(t, statusOf(t, tracker, d).GetMissingNodes())
		require.Len(t, tracker.tenants, 1)
	})
}

func TestStatusGathersAllNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		remote := New(Config{})
		local := New(Config{
			NodeID: "local",
			Nodes: func() map[string]*internalv1.NodeRecord {
				return map[string]*internalv1.NodeRecord{
					"local": {}, "remote": {}, "old": {Name: "n3"}, "silent": {Name: "n4"}, "removed": {State: internalv1.NodeState_NODE_STATE_REMOVED},
				}
			},
			ListWatchers: func(ctx context.Context, node string, req *internalv1.ListWatchersRequest) (*internalv1.ListWatchersResponse, error) {
				switch node {
				case "remote":
					return remote.Server().ListWatchers(ctx, req)
				case "old":
					return nil, grpcstatus.Error(codes.Unimplemented, "unknown service")
				default:
					<-ctx.Done()
					return nil, ctx.Err()
				}
			},
		})
		const tenant = tenancy.TenantID("t")
		abandoned := local.Begin(tenant, 1, request("moved", 1, 0, ""))
		advance(time.Second)
		remote.Begin(tenant, 1, request("moved", 2, 0, ""))
		advance(time.Second)
		abandoned.End(true, nil) // the node has not noticed that the connection is dead
		local.Begin(tenant, 1, request("a", 1, 2, "bad"))
		remote.Begin(tenant, 1, request("b", 1, 2, "bad"))

		requireCounts(t, counts{confirmed: 1, rejected: 2}, local, published(2))
		status := statusOf(t, local, published(2))
		require.Equal(t, map[string]string{"1": "did not respond", "2": "runs an older version"}, status.GetMissingNodes(), "tenants see no node names")
		require.Len(t, status.GetRejections(), 1)
		require.Equal(t, []string{"a", "b"}, status.GetRejections()[0].GetSubjects())
	})
}

func TestAClientThatCrashesInALoopIsOneRejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker, d := New(Config{}), published(2)
		for restart, subject := range []string{"host-1", "host-1", "host-1", "host-2", "", ""} {
			last := request(fmt.Sprint("watcher-", restart), 1, 2, "crashed")
			last.Subject, last.Stopped = subject, true
			tracker.Stop("t", 1, last)
		}
		requireCounts(t, counts{rejected: 4}, tracker, d)
	})
}
