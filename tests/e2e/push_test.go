package e2e

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestHTTPStatusDecidesIfAPushedMessageIsAckedRetriedOrDeadLettered(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		u := newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		r := newPushReceiver(t, func(_ context.Context, w http.ResponseWriter, p *pushed) {
			switch {
			case p.Body == "flaky" && p.Attempt == 1:
				w.WriteHeader(http.StatusInternalServerError)
			case p.Body == "invalid":
				w.Header().Set(webhook.NoRetryHeader, "true")
				http.Error(w, "no such user", http.StatusUnprocessableEntity)
			case p.Body == "long":
				w.Header().Set(webhook.DeferHeader, "600")
			}
		})
		secret := u.set(&flotillav1.PushSettings{Url: r.url})
		u.send("flaky")
		first, second := r.next(t), r.next(t)
		require.True(t, first.signedWith(secret))
		require.Equal(t, first.header.Get("Webhook-Id"), second.header.Get("Webhook-Id"))
		require.EqualValues(t, 2, second.Attempt)

		u.send("long")
		receipt := r.next(t).Receipt
		r.quiet(t)
		require.Nil(t, succeeds(u.AckMessages(t.Context(), &flotillav1.AckMessagesRequest{Queue: "q", Receipts: []string{receipt}}))(t).GetResults()[0].GetError())

		u.send(append(slices.Repeat([]string{"ok"}, 200), "invalid", strings.Repeat("large", 50_000))...)
		require.EqualValues(t, 203, u.drained().GetAcked())
		require.Len(t, r.got, 202, "nothing is delivered twice")
		require.Len(t, u.get().GetAttempts(), 12)

		succeeds(u.SetPushTarget(t.Context(), &flotillav1.SetPushTargetRequest{
			Queue: "q", Settings: &flotillav1.PushSettings{Url: dev.Info.APIURL + "/v1/queues/q"}, SecretHeaders: map[string]string{"Authorization": "Bearer " + dev.Info.APIKey},
		}))(t)
		u.send("loop")
		require.EqualValues(t, 205, u.drained().GetSent())
		dead := succeeds(u.PeekMessages(t.Context(), &flotillav1.PeekMessagesRequest{Queue: "q/dead"}))(t).GetMessages()
		require.Equal(t, "HTTP 422: no such user", dead[0].GetReason())
		require.Contains(t, dead[1].GetReason(), "HTTP 508")

		require.Eventually(t, func() bool {
			usage, _ := u.GetUsage(t.Context(), &flotillav1.GetUsageRequest{})
			return usage.GetTotal().GetMessages() == 205+206 && strings.Contains(nodeMetrics(dev.Info.OpsURL), "flotilla_push_active_targets 0")
		}, time.Minute, time.Second, "each attempt is billed, and an idle target has no worker")
	})
}

func TestMessagesThatCrashThePushReceiverDoNotDelayOtherMessages(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		u := newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		r := newPushReceiver(t, func(_ context.Context, _ http.ResponseWriter, p *pushed) {
			if p.Body == "poison" {
				panic(http.ErrAbortHandler)
			}
		})
		u.set(&flotillav1.PushSettings{Url: r.url, Concurrency: 1})
		u.send(append(slices.Repeat([]string{"poison"}, 20), "good")...)
		for began, body := time.Now(), ""; body != "good"; {
			body = r.next(t).Body
			require.Less(t, time.Since(began), 5*time.Second)
		}
	})
}

func TestSecretsOfPushTargets(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		u := newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		const token = "Zq8vN2xLw7Rk4Tb9"
		r := newPushReceiver(t, nil)
		set := &flotillav1.SetPushTargetRequest{
			Queue: "q", RequestId: "once", SecretHeaders: map[string]string{"Authorization": token},
			Settings: &flotillav1.PushSettings{Url: r.url + "/path-token", Headers: map[string]string{"Large": strings.Repeat("x", 5000)}},
		}
		old := succeeds(u.SetPushTarget(t.Context(), set))(t).GetSigningSecret()
		require.Equal(t, old, succeeds(u.SetPushTarget(t.Context(), set))(t).GetSigningSecret(), "a retry returns the same secret")
		set.SecretHeaders, set.KeepSecretHeaders = nil, true
		_, err := u.SetPushTarget(t.Context(), set)
		require.Error(t, err, "the request ID is reused")
		set.RequestId = ""
		require.Empty(t, succeeds(u.SetPushTarget(t.Context(), set))(t).GetSigningSecret())
		for _, invalid := range []*flotillav1.SetPushTargetRequest{
			{},
			{Settings: &flotillav1.PushSettings{Url: r.url + "/other"}, KeepSecretHeaders: true},
			{Settings: &flotillav1.PushSettings{Url: strings.Replace(r.url, "//", "//user:"+token+"@", 1)}},
			{Settings: set.GetSettings(), SecretHeaders: map[string]string{"A": token + "\r\nB: c"}},
			{Settings: set.GetSettings(), SigningSecret: token},
			{Settings: &flotillav1.PushSettings{Url: r.url, Timeout: durationpb.New(time.Hour)}},
		} {
			invalid.Queue = "q"
			_, err := u.SetPushTarget(t.Context(), invalid)
			require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(err), invalid)
			require.NotContains(t, err.Error(), token)
		}

		secret := succeeds(u.RotatePushSecret(t.Context(), &flotillav1.RotatePushSecretRequest{Queue: "q", Overlap: durationpb.New(4 * time.Second)}))(t).GetSigningSecret()
		set.SigningSecret = secret // resubmitting the current secret must not change when the old secret expires
		succeeds(u.SetPushTarget(t.Context(), set))(t)
		succeeds(u.RotatePushSecret(t.Context(), &flotillav1.RotatePushSecretRequest{Queue: "q", SigningSecret: secret}))(t)
		for _, overlaps := range []bool{true, false} {
			u.send("m")
			p := r.next(t)
			require.Equal(t, []any{token, true, overlaps}, []any{p.header.Get("Authorization"), p.signedWith(secret), p.signedWith(old)})
			r.quiet(t)
		}

		audit := operate(t, dev, done, "audit list")
		require.Contains(t, audit, "push target set to 127.")
		require.NotContains(t, audit, "path-token")
		visible := []string{audit, u.get().String(), dev.Output()}
		dev.Stop(t)
		require.NoError(t, filepath.WalkDir(dev.DataDir, func(path string, _ os.DirEntry, err error) error {
			content, _ := os.ReadFile(path)
			visible = append(visible, string(content))
			return err
		}))
		for text, want := range map[string]bool{"path-token": true, token: false, old: false, secret: false} {
			require.Equal(t, want, slices.ContainsFunc(visible[3:], func(s string) bool { return strings.Contains(s, text) }), text)
			require.Equal(t, want, strings.Contains(strings.Join(visible[:3], ""), text), text)
		}
	})
}

func TestPushRequiresAValidCredentialAndAnActiveTenant(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		u := newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		r := newPushReceiver(t, nil)
		key := succeeds(u.CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{
			Permissions: tenancy.Permissions{{Actions: tenancy.ActionQueuePush | tenancy.ActionQueueReceive}}.Proto(),
		}))(t)
		newPushUser(t, dev.Info.APIURL, key.GetSecret(), "").set(&flotillav1.PushSettings{Url: r.url})
		id := key.GetApiKey().GetId()
		for range 2 {
			next := succeeds(u.RotateAPIKey(t.Context(), &flotillav1.RotateAPIKeyRequest{Id: id}))(t)
			succeeds(u.RevokeAPIKey(t.Context(), &flotillav1.RevokeAPIKeyRequest{Id: id}))(t)
			id = next.GetApiKey().GetId()
			u.send("rotated")
			r.next(t)
		}
		succeeds(u.RevokeAPIKey(t.Context(), &flotillav1.RevokeAPIKeyRequest{Id: id}))(t)
		r.quiet(t)
		require.Equal(t, flotillav1.PushPauseReason_PUSH_PAUSE_REASON_CREDENTIAL_REVOKED, u.get().GetTarget().GetPauseReason())
		u.send("revoked")
		r.quiet(t)
		require.NoError(t, u.resume())
		require.EqualValues(t, 1, r.next(t).Attempt)

		succeeds(u.SendMessages(t.Context(), &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{Delay: durationpb.New(3 * time.Second)}}}))(t)
		operate(t, dev, done, "tenant suspend dev")
		r.quiet(t)
		operate(t, dev, done, "tenant resume dev")
		r.next(t)
	})
}

func TestPushIsPausedInForkedAndRestoredNamespaces(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		u := newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		release := make(chan struct{})
		r := newPushReceiver(t, untilReleased(release))
		succeeds(u.SetQueue(t.Context(), &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{Visibility: durationpb.New(time.Second)}}))(t)
		secret := u.set(&flotillav1.PushSettings{Url: r.url})
		u.send("m")
		ids := []string{r.next(t).header.Get("Webhook-Id")}
		otherKey := regexp.MustCompile(`flk_\S+`).FindString(operate(t, dev, done, "tenant create other"))
		require.Contains(t, operate(t, dev, done, "backup fork dev/default dev/fork"), pausedWarning)
		operate(t, dev, done, "backup create dev/default backups")
		require.Contains(t, operate(t, dev, done, "backup restore backups other/restored --from dev/default"), pausedWarning)
		close(release)
		r.quiet(t)
		for namespace, key := range map[string]string{"fork": dev.Info.APIKey, "restored": otherKey} {
			copied, secret := newPushUser(t, dev.Info.APIURL, key, namespace), secret
			require.Equal(t, flotillav1.PushPauseReason_PUSH_PAUSE_REASON_RESTORED, copied.get().GetTarget().GetPauseReason())
			if key == otherKey {
				require.Equal(t, connect.CodeFailedPrecondition, connect.CodeOf(copied.resume()), "another tenant cannot use the secrets")
				secret = copied.set(&flotillav1.PushSettings{Url: r.url})
			}
			require.NoError(t, copied.resume())
			p := r.next(t)
			require.True(t, p.signedWith(secret))
			require.NotContains(t, ids, p.header.Get("Webhook-Id"))
			ids = append(ids, p.header.Get("Webhook-Id"))
		}
	})
}

func TestPushDeliveryObeysTheTenantsConcurrencyLimit(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		u := newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		release := make(chan struct{})
		r := newPushReceiver(t, untilReleased(release))
		operate(t, dev, done, "tenant set-limits dev --limit push_concurrency_max=3 --limit pushes_per_second=20")
		succeeds(u.CreateNamespaces(t.Context(), &flotillav1.CreateNamespacesRequest{Names: []string{"second"}}))(t)
		users := []*pushUser{u, newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "second")}
		for _, user := range users {
			user.set(&flotillav1.PushSettings{Url: r.url})
			user.send(slices.Repeat([]string{"m"}, 30)...)
		}
		for range 3 {
			r.next(t)
		}
		r.quiet(t)
		close(release)
		for _, user := range users {
			require.EqualValues(t, 30, user.drained().GetDelivered())
		}
	})
}

func TestPushDeliverySurvivesNamespaceMovesAndNodeFailures(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3, "--data-shards", "2", "--push-allow", "127.0.0.0/8")
		c.WaitReplicated(t, 0, 3, time.Minute)
		release := make(chan struct{})
		r, u := newPushReceiver(t, untilReleased(release)), newPushUser(t, c.Info.APIURL, c.Info.APIKey, "")
		succeeds(u.SetQueue(t.Context(), &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{Fifo: true, Visibility: durationpb.New(6 * time.Second)}}))(t)
		u.set(&flotillav1.PushSettings{Url: r.url, Timeout: durationpb.New(40 * time.Second)})
		u.send("a", "b", "c")
		expect := func(body string, attempt uint32) {
			t.Helper()
			p := r.next(t)
			require.Equal(t, []any{body, attempt, int64(1)}, []any{p.Body, p.Attempt, r.running.Load()})
		}

		expect("a", 1)
		for _, shard := range []string{"3", "2"} {
			moved := c.Operate(t, 0, "placement", "move-namespace", c.Info.Tenant+"/default", shard, "--wait")
			require.Zero(t, moved.Code, moved.Stderr)
			r.quiet(t)
		}
		require.Zero(t, c.Operate(t, 0, "placement", "pause", "it could undo the transfer").Code)
		transferred := c.Operate(t, 0, "placement", "transfer-leader", "2", fmt.Sprint("n", (c.WaitLeader(t, 2, time.Minute)+1)%3+1), "--wait")
		require.Zero(t, transferred.Code, transferred.Stderr)
		release <- struct{}{}

		expect("b", 1)
		began, stopped := time.Now(), c.Nodes[pushingNode(c)]
		stopped.Stop(t)
		expect("b", 1) // a shutdown does not use up an attempt
		require.Greater(t, time.Since(began), 30*time.Second, "the receiver may work until the timeout")
		stopped.Start(t)
		c.WaitCaughtUp(t, 2, time.Minute)
		c.Nodes[pushingNode(c)].Kill(t)
		expect("b", 2)
		release <- struct{}{}
		expect("c", 1)
		close(release)
	})
}

func TestOnlyNodesWithPushEnabledSendPushRequests(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 1, "--data-shards", "1", "--push=false", "--push-allow", "127.0.0.0/8")
		release := make(chan struct{}, 1)
		r, u := newPushReceiver(t, untilReleased(release)), newPushUser(t, c.Info.APIURL, c.Info.APIKey, "")
		_, err := u.SetPushTarget(t.Context(), &flotillav1.SetPushTargetRequest{Queue: "q", Settings: &flotillav1.PushSettings{Url: r.url}})
		require.Equal(t, connect.CodeUnimplemented, connect.CodeOf(err))

		egress := c.Add(t, "--roles", "gateway", "--push=true")
		u.set(&flotillav1.PushSettings{Url: r.url})
		release <- struct{}{}
		require.EqualValues(t, http.StatusOK, succeeds(u.TestPushTarget(t.Context(), &flotillav1.TestPushTargetRequest{Queue: "q"}))(t).GetAttempt().GetStatus())
		require.Equal(t, "test", r.next(t).Type)
		u.send("m")
		r.next(t)
		time.AfterFunc(time.Second, func() { close(release) })
		egress.Stop(t)
		require.EqualValues(t, 1, u.drained().GetDelivered(), "the request finishes during the shutdown")
		require.Contains(t, nodeMetrics(c.OpsURL(0)), "flotilla_push_request_duration_seconds_count 0")

		egress.Start(t, "--push-concurrency", "64")
		u.send(strings.Repeat("large", 50_000))
		require.EqualValues(t, 2, u.drained().GetAcked())
	})
}

func TestPushToALoopbackAddressIsRejectedByDefault(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 1, "--data-shards", "1")
		settings := &flotillav1.PushSettings{Url: strings.Replace(newPushReceiver(t, nil).url, "http", "https", 1)}
		_, err := newPushUser(t, c.Info.APIURL, c.Info.APIKey, "").SetPushTarget(t.Context(), &flotillav1.SetPushTargetRequest{Queue: "q", Settings: settings})
		require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(err))
	})
}

func TestPushKeepsItsConcurrencyLimitDuringANetworkPartition(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		network := process.NewNetwork(t)
		c := process.StartCluster(t, process.ClusterConfig{Nodes: 3, Network: network, Flags: []string{"--data-shards", "1", "--push-allow", "127.0.0.0/8"}})
		c.WaitReplicated(t, 0, 3, time.Minute)
		r, u := newPushReceiver(t, untilReleased(nil)), newPushUser(t, c.Info.APIURL, c.Info.APIKey, "")
		succeeds(u.SetQueue(t.Context(), &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{Visibility: durationpb.New(3 * time.Second)}}))(t)
		u.set(&flotillav1.PushSettings{Url: r.url, Concurrency: 1, Timeout: durationpb.New(30 * time.Minute)})
		u.send("a", "b")
		r.next(t)
		isolated := pushingNode(c)
		network.SetBetween(isolated, (isolated+1)%3, faultnet.Condition{Cut: true})
		network.SetBetween(isolated, (isolated+2)%3, faultnet.Condition{Cut: true})
		require.Equal(t, "a", r.next(t).Body)
		require.EqualValues(t, 1, r.running.Load(), "the isolated node has canceled its request")
		network.Heal()
		r.quiet(t)
	})
}

func TestMessagesPushedToFlotillasOwnPortsAreDeadLettered(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		u := newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		for i, url := range []string{dev.Info.EtcdURL + "/v3/maintenance/status", dev.Info.APIURL + "/grpc.health.v1.Health/Check", dev.Info.OpsURL} {
			succeeds(u.SetPushTarget(t.Context(), &flotillav1.SetPushTargetRequest{
				Queue: "q", Settings: &flotillav1.PushSettings{Url: url}, SecretHeaders: map[string]string{"Authorization": dev.Info.APIKey},
			}))(t)
			u.send("m")
			require.EqualValues(t, i+1, u.drained().GetDead(), url)
		}
	})
}
