package e2e

import (
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestQueuesOverPlainHTTP uses queues as a shell script would.
func TestQueuesOverPlainHTTP(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := curlOf(process.Dev(t))
		const queue = "/v1/queues/mails%2Fnew"
		require.Equal(t, http.StatusNoContent, c.do(t, http.MethodPost, queue+"/receive", "").status)

		asked := time.Now()
		waited := c.do(t, http.MethodPost, queue+"/receive?wait=1s", "")
		require.Equal(t, http.StatusNoContent, waited.status)
		require.GreaterOrEqual(t, time.Since(asked), time.Second)
		reads, err := strconv.Atoi(waited.header.Get("Flotilla-Read-Units"))
		require.NoError(t, err)
		require.Less(t, reads, 10, "a long poll must not read the queue repeatedly")

		var sent struct {
			ID        string
			Duplicate bool
		}
		c.do(t, http.MethodPost, queue+"/messages?dedup_id=1&priority=3&delay=500ms", "\x00hello\r\n").ok(t).decode(t, &sent)
		got := c.do(t, http.MethodPost, queue+"/receive?wait=60", "") // waits for the delay to pass
		require.Equal(t, "\x00hello\r\n", got.ok(t).body)
		require.Equal(t, []string{sent.ID, "1", "nosniff"}, []string{
			got.header.Get("Flotilla-Message-Id"), got.header.Get("Flotilla-Deliveries"), got.header.Get("X-Content-Type-Options"),
		})
		require.Equal(t, "in-flight", c.get(t, queue+"/messages/"+sent.ID).ok(t).header.Get("Flotilla-Message-State"))
		c.delete(t, queue+"/messages/"+sent.ID).refused(t, http.StatusConflict, flotillav1.Reason_REASON_MESSAGE_IN_FLIGHT)
		c.delete(t, queue+"/messages/999999").refused(t, http.StatusNotFound, flotillav1.Reason_REASON_MESSAGE_NOT_FOUND)
		c.do(t, http.MethodPost, queue+"/messages?dedup_id=1", "again").ok(t).decode(t, &sent)
		require.True(t, sent.Duplicate)
		receipt := queue + "/messages/" + got.header.Get("Flotilla-Receipt")
		require.Equal(t, http.StatusNoContent, c.delete(t, receipt).status)
		c.delete(t, receipt).refused(t, http.StatusGone, flotillav1.Reason_REASON_RECEIPT_STALE)

		// A receive that is retried with the same idempotency key returns 204 immediately if its message was already acknowledged.
		c.do(t, http.MethodPost, queue+"/messages", "one").ok(t)
		once := c.do(t, http.MethodPost, queue+"/receive?wait=50s", "", "Idempotency-Key", "r").ok(t)
		require.Equal(t, http.StatusNoContent, c.delete(t, queue+"/messages/"+once.header.Get("Flotilla-Receipt")).status)
		c.do(t, http.MethodPost, queue+"/messages", "two").ok(t)
		asked = time.Now()
		require.Equal(t, http.StatusNoContent, c.do(t, http.MethodPost, queue+"/receive?wait=50s", "", "Idempotency-Key", "r").status)
		require.Less(t, time.Since(asked), 40*time.Second)

		invalid := flotillav1.Reason_REASON_INVALID_FIELD
		c.do(t, http.MethodPost, queue+"/receive?wait=2h", "").refused(t, http.StatusBadRequest, invalid)
		c.do(t, http.MethodPost, queue+"/receive?wait=soon", "").refused(t, http.StatusBadRequest, invalid)
		c.do(t, http.MethodPost, "/v1/queues/%FF/messages", "x").refused(t, http.StatusBadRequest, invalid)
		c.do(t, http.MethodPost, queue+"/messages?group=%FF", "x").refused(t, http.StatusBadRequest, invalid)
		c.do(t, http.MethodPost, queue+"/messages?delay=400d", "x").refused(t, http.StatusBadRequest, invalid)
		c.do(t, http.MethodPost, queue+"/messages", strings.Repeat("x", 256<<10+1)).refused(t, http.StatusRequestEntityTooLarge, flotillav1.Reason_REASON_TOO_LARGE)
	})
}

// One `kv txn` command can atomically write a key, send and acknowledge messages, release a lock and change a schedule.
func TestOneTransactionCanChangeKeysQueuesLocksAndSchedules(t *testing.T) {
	t.Parallel()
	home := process.Shared(t).Home
	run := func(code int, want string, args ...string) string {
		t.Helper()
		result := home.Run(t, args...)
		require.Equal(t, code, result.Code, "%v: %s%s", args, result.Stdout, result.Stderr)
		require.Contains(t, result.Stdout+result.Stderr, want)
		return result.Stdout
	}
	home.RunWithInput(t, "\ufeffone\r\ntwo\r\nthree", "queue", "send", "jobs", "--lines")
	run(done, "one", "queue", "peek", "jobs", "--limit", "1")
	receipt := strings.Fields(run(done, "RECEIPT", "queue", "receive", "jobs"))[6]
	txn := []string{
		"kv", "txn", "--then", "put job/1 done", "--then", "send mails job 1 is done", "--then", "ack jobs " + receipt,
		"--then", `schedule again jobs "0 3 * * 7" one`,
	}
	run(done, "message", txn...)
	run(failed, "receipt", txn...)
	run(done, "1\n", "kv", "range", "--prefix", "job/", "--count")
	run(done, "mails  1", "queue", "list")
	run(done, "Sun", "schedule", "next", "again")
	run(failed, "fencing token", "kv", "txn", "--then", "unschedule again", "--then", "release none 7")
	run(done, "again", "schedule", "list")
	run(done, "ran the --then branch", "kv", "txn", "--then", "unschedule again")
	run(notFound, "no schedule", "schedule", "next", "again")
	run(usage, "cron", "schedule", "put", "x", "jobs", "--cron", "61 * * * *")
	run(notFound, `schedule "again" not found`, "schedule", "delete", "again")
	run(usage, "cannot run the command", "queue", "consume", "jobs", "--", "./typo")
	run(usage, "visibility", "queue", "receive", "jobs", "--visibility", "-1s")
	run(usage, "QUEUE -- COMMAND", "queue", "consume", "jobs", "true")
}

// TestSendingToAFullQueueReportsTheFirstUnsentInputLine sends one message per input line until the queue is full. The error must name the
// first line that was not sent, so that a script can resume there.
func TestSendingToAFullQueueReportsTheFirstUnsentInputLine(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		home := process.NewHome(t)
		home.Dev(t, filepath.Join(home.Dir, "flotilla-data"))
		require.Zero(t, home.Run(t, "queue", "set", "jobs", "--messages-max", "3").Code)
		refused := home.RunWithInput(t, "1\n2\n3\n4\n5\n", "queue", "send", "jobs", "--lines")
		require.NotZero(t, refused.Code)
		require.Contains(t, refused.Stderr, "nothing was sent from line 4 on: ")
		require.Equal(t, 1, strings.Count(refused.Stderr, "\n"), refused.Stderr)
	})
}

// A duplicate send returns the first message's ID, over plain HTTP and in the CLI.
func TestMessagesWithTheSameUniqueKeyAreDeduplicated(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		c := curlOf(dev)
		var first, second struct {
			ID        string
			Duplicate bool
		}
		c.do(t, http.MethodPost, "/v1/queues/jobs/messages?unique_key=a&unique_until=done", "x").ok(t).decode(t, &first)
		require.False(t, first.Duplicate)
		c.do(t, http.MethodPost, "/v1/queues/jobs/messages?unique_key=a&unique_until=begun", "x").ok(t).decode(t, &second)
		require.True(t, second.Duplicate)
		require.Equal(t, first.ID, second.ID)
		invalid := flotillav1.Reason_REASON_INVALID_FIELD
		c.do(t, http.MethodPost, "/v1/queues/jobs/messages?unique_key=a", "x").refused(t, http.StatusBadRequest, invalid)
		c.do(t, http.MethodPost, "/v1/queues/jobs/messages?unique_key=a&unique_until=now", "x").refused(t, http.StatusBadRequest, invalid)

		again := dev.Home.Run(t, "queue", "send", "jobs", "x", "--unique-key", "a", "--unique-until", "done")
		require.Equal(t, first.ID+"\n", again.Stdout)
		without := dev.Home.Run(t, "queue", "send", "jobs", "x", "--unique-key", "a")
		require.Equal(t, usage, without.Code)
		require.Contains(t, without.Stderr, "unique_until: must be set with unique_key")
	})
}

// TestDeadLettersKeepTheirReason checks that the reason a consumer gives is stored with the dead letter.
func TestDeadLettersKeepTheirReason(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		home := process.Dev(t).Home
		run := func(args ...string) string {
			t.Helper()
			result := home.Run(t, args...)
			require.Equal(t, done, result.Code, result.Stderr)
			return result.Stdout
		}
		run("queue", "send", "mails", "ada")
		receipt := strings.Fields(run("queue", "receive", "mails"))[6]
		run("queue", "nack", "mails", receipt, "--dead-letter", "--reason", "there is no such address")
		require.Regexp(t, `FROM +DELIVERED +REASON\n.* mails +1 +there is no such address\n`, run("queue", "peek", "mails/dead"))
		require.Contains(t, run("queue", "stats", "mails", "-o", "json"), `"dead":1`)
		require.Equal(t, "1 redriven\n", run("queue", "redrive", "mails/dead"))
	})
}

func TestMessageAttributesOverPlainHTTP(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		c, ns := curlOf(node), node.Client(t).Namespace("default")
		const queue, header = "/v1/queues/mails", "Flotilla-Attributes"
		const attributes = `{"traceparent":"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01","to":"Zoë\r\n"}`
		var sent struct{ ID string }
		c.do(t, http.MethodPost, queue+"/messages", "hello", header, attributes).ok(t).decode(t, &sent)
		require.JSONEq(t, attributes, c.get(t, queue+"/messages/"+sent.ID).ok(t).header.Get(header))
		require.JSONEq(t, attributes, c.do(t, http.MethodPost, queue+"/receive", "").ok(t).header.Get(header))

		due := time.Now().Add(time.Hour)
		_, err := ns.Schedules.Put(t.Context(), flotilla.Schedule{Name: "later", At: due, Queue: "mails"})
		require.NoError(t, err)
		require.Equal(t, done, node.Home.Run(t, "schedule", "run", "later").Code)
		require.Regexp(t, `^\{"flotilla-due":"[^"]+Z","flotilla-schedule":"later"\}$`, c.do(t, http.MethodPost, queue+"/receive?wait=50", "").ok(t).header.Get(header))

		for _, wrong := range []string{"kind=welcome", `{"tries":3}`, `["a"]`, "{\"a\":\"\xe4\"}", `{"":"a"}`} {
			c.do(t, http.MethodPost, queue+"/messages", "x", header, wrong).refused(t, http.StatusBadRequest, flotillav1.Reason_REASON_INVALID_FIELD)
		}
		require.Equal(t, http.StatusNoContent, c.do(t, http.MethodPost, queue+"/receive", "").status)
	})
}

// TestSingleMessageOperations inspects, reschedules, redrives and cancels a message by its ID.
func TestSingleMessageOperations(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		home := process.Dev(t).Home
		run := func(code int, args ...string) string {
			t.Helper()
			result := home.Run(t, append([]string{"queue"}, args...)...)
			require.Equal(t, code, result.Code, "%v: %s%s", args, result.Stdout, result.Stderr)
			return result.Stdout + result.Stderr
		}
		number := strings.TrimSpace(run(done, "send", "mails", "later", "--delay", "1h"))
		require.Regexp(t, number+` +delayed .* later`, run(done, "get", "mails", number))
		run(done, "reschedule", "mails", number)
		receipt := strings.Fields(run(done, "receive", "mails"))[6]
		require.Contains(t, run(done, "get", "mails", number, "-o", "json"), `"state":"in flight"`)
		require.Contains(t, run(failed, "cancel", "mails", number), "flotilla: "+number+": the message is in flight")
		run(done, "nack", "mails", receipt, "--dead-letter")
		run(done, "redrive", "mails/dead", "--message", number)
		run(done, "cancel", "mails", number)
		run(notFound, "get", "mails", number)
		run(notFound, "cancel", "mails", number)
		require.Contains(t, run(usage, "cancel", "mails", "first"), "invalid message ID")
	})
}

func TestPeekingAtAQueueShowsDelayedMessages(t *testing.T) {
	t.Parallel()
	home := process.Shared(t).Home
	require.Zero(t, home.Run(t, "queue", "send", "jobs", "now").Code)
	require.Zero(t, home.Run(t, "queue", "send", "jobs", "later", "--delay", "1h").Code)
	require.Regexp(t, `^ID .*\n\d+ +delayed +20.* later\n$`, home.Run(t, "queue", "peek", "jobs", "--delayed").Stdout)
}
