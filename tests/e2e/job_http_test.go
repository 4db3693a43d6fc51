package e2e

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// plainJob holds the fields of a plain HTTP response about a job, and the name of the job's queue.
type plainJob struct {
	queue, ID, Handle, State, Result, Reason string

	Summary  struct{ Arguments string }
	Failures []struct{ Error string }
}

func (c curl) trackJobs(t *testing.T, name string) {
	t.Helper()
	c.post(t, "flotilla.v1.QueueService/SetQueue", `{"queue": "`+name+`", "settings": {"jobRetention": "3600s"}}`).ok(t)
}

func (c curl) sendJob(t *testing.T, name, body string) plainJob {
	t.Helper()
	j := plainJob{queue: name}
	c.do(t, http.MethodPost, "/v1/queues/"+name+"/messages", body).ok(t).decode(t, &j)
	return j
}

func (c curl) awaitJob(t *testing.T, j plainJob) plainJob {
	t.Helper()
	c.do(t, http.MethodGet, "/v1/queues/"+j.queue+"/jobs/"+j.Handle+"?wait=30s", "").ok(t).decode(t, &j)
	return j
}

// finishJob sends a job, completes it with the result "42", and returns the job.
func finishJob(t *testing.T, c curl) plainJob {
	t.Helper()
	c.trackJobs(t, "reports")
	j := c.sendJob(t, "reports", "sum")
	receipt := c.do(t, http.MethodPost, "/v1/queues/reports/receive", "").ok(t).header.Get("Flotilla-Receipt")
	require.Equal(t, http.StatusNoContent, c.do(t, http.MethodPost, "/v1/queues/reports/messages/"+receipt+"/result", "42").status)
	return j
}

func TestJobsDeliveredByWebhookHaveResultsAndCanBeCanceled(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		c, u := curlOf(dev), newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		r := newPushReceiver(t, func(ctx context.Context, w http.ResponseWriter, p *pushed) {
			if p.Body == "slow" {
				<-ctx.Done()
			} else if p.Body != "no header" {
				w.Header().Set(webhook.ResultHeader, "body")
			}
			_, _ = io.WriteString(w, p.Body)
		})
		c.trackJobs(t, "q")
		u.set(&flotillav1.PushSettings{Url: r.url, Timeout: durationpb.New(5 * time.Minute)})

		slow := c.sendJob(t, "q", "slow")
		r.next(t)
		c.delete(t, "/v1/queues/q/messages/"+slow.ID).refused(t, http.StatusConflict, flotillav1.Reason_REASON_MESSAGE_IN_FLIGHT)
		require.Equal(t, http.StatusNoContent, c.delete(t, "/v1/queues/q/messages/"+slow.ID+"?running=true").status)
		require.Equal(t, "canceled", c.awaitJob(t, slow).State)
		require.Eventually(t, func() bool { return r.running.Load() == 0 }, 20*time.Second, 100*time.Millisecond)
		r.quiet(t)

		largest := strings.Repeat("x", queue.ResultBytesMax)
		for body, result := range map[string]string{largest: largest, largest + "x": "", "no header": ""} {
			j := c.awaitJob(t, c.sendJob(t, "q", body))
			require.Equal(t, "done", j.State)
			require.Equal(t, result, j.Result)
			require.Equal(t, len(body) > len(largest), j.Reason != "")
		}
	})
}

func TestTimeLimitCancelsAHangingWebhookRequest(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		c, u := curlOf(dev), newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		r := newPushReceiver(t, func(ctx context.Context, _ http.ResponseWriter, _ *pushed) { <-ctx.Done() })
		c.post(t, "flotilla.v1.QueueService/SetQueue",
			`{"queue": "q", "settings": {"jobRetention": "3600s", "attemptTimeout": "5s", "deliveriesMax": 2, "deadLetterQueue": "dead"}}`).ok(t)
		u.set(&flotillav1.PushSettings{Url: r.url, Timeout: durationpb.New(30 * time.Minute)})

		j := c.awaitJob(t, c.sendJob(t, "q", "hangs"))
		require.Equal(t, "dead", j.State)
		require.Len(t, j.Failures, 2)
		require.Contains(t, j.Failures[0].Error, "time limit")
		require.Eventually(t, func() bool { return r.running.Load() == 0 }, time.Minute, 100*time.Millisecond)
	})
}

func TestSendOnlyAPIKeyCanWaitForItsOwnJobButNotLookItUpByID(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := curlOf(process.Dev(t))
		c.trackJobs(t, "q")
		var created struct{ Secret string }
		c.post(t, "flotilla.v1.TenantService/CreateAPIKey", `{"permissions": [{"actions": ["ACTION_QUEUE_SEND"]}]}`).ok(t).decode(t, &created)
		sender := c
		sender.key = created.Secret
		j := sender.sendJob(t, "q", "a")
		require.Equal(t, http.StatusForbidden, sender.do(t, http.MethodGet, "/v1/queues/q/jobs/"+j.ID, "").status)
		require.Equal(t, http.StatusForbidden, sender.do(t, http.MethodPost, "/v1/queues/q/messages?unique_key=k&replace=true", "b").status)

		receipt := c.do(t, http.MethodPost, "/v1/queues/q/receive", "").ok(t).header.Get("Flotilla-Receipt")
		c.delete(t, "/v1/queues/q/messages/"+j.ID+"?running=true")
		require.Equal(t, "canceled", sender.awaitJob(t, j).State)
		require.Empty(t, sender.awaitJob(t, j).Summary.Arguments)
		require.Equal(t, "a", c.awaitJob(t, j).Summary.Arguments)
		commit := c.post(t, "flotilla.v1.KVService/Txn", `{"success": [{"put": {"key": "aw=="}}, {"ackMessages": {"queue": "q", "receipts": ["`+receipt+`"]}}]}`)
		require.Contains(t, commit.body, "RECEIPT_STALE")
		require.Equal(t, http.StatusNotFound, c.do(t, http.MethodGet, "/v1/kv/k", "").status)
	})
}
