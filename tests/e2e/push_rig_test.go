package e2e

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/process"
)

// The pushed type is an HTTP request that a pushReceiver has received.
type pushed struct {
	webhook.Envelope
	header http.Header
	raw    []byte
}

func (p *pushed) signedWith(secret string) bool {
	key, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(secret, "whsec_"))
	mac := hmac.New(sha256.New, key)
	fmt.Fprintf(mac, "%s.%s.%s", p.header.Get("Webhook-Id"), p.header.Get("Webhook-Timestamp"), p.raw)
	return slices.Contains(strings.Fields(p.header.Get("Webhook-Signature")), "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
}

// pushReceiver is an HTTP server in the test process that receives pushed queue messages.
type pushReceiver struct {
	url     string
	got     chan *pushed
	running atomic.Int64
}

// newPushReceiver starts a receiver that responds with 200, unless the respond function writes another status.
func newPushReceiver(t *testing.T, respond func(context.Context, http.ResponseWriter, *pushed)) *pushReceiver {
	t.Helper()
	listener := process.Listen(t)
	r := &pushReceiver{url: "http://" + listener.Addr().String(), got: make(chan *pushed, 10_000)}
	server := &http.Server{Handler: r.handler(respond)}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return r
}

func (r *pushReceiver) handler(respond func(context.Context, http.ResponseWriter, *pushed)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		r.running.Add(1)
		defer r.running.Add(-1)
		p := &pushed{header: request.Header}
		p.raw, _ = io.ReadAll(request.Body)
		if json.Unmarshal(p.raw, &p.Envelope) != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		if r.got <- p; respond != nil {
			respond(request.Context(), w, p)
		}
	})
}

// untilReleased returns a handler that makes each request wait for a value from the release channel.
func untilReleased(release <-chan struct{}) func(context.Context, http.ResponseWriter, *pushed) {
	return func(ctx context.Context, _ http.ResponseWriter, _ *pushed) {
		select {
		case <-release:
		case <-ctx.Done():
		}
	}
}

func (r *pushReceiver) next(t *testing.T) *pushed {
	t.Helper()
	select {
	case p := <-r.got:
		return p
	case <-time.After(time.Minute):
		require.FailNow(t, "no push request arrived")
		return nil
	}
}

// quiet checks that no request arrives. It waits long enough for catalog changes to take effect and for the shortest visibility
// timeout to expire.
func (r *pushReceiver) quiet(t *testing.T) {
	t.Helper()
	require.Never(t, func() bool { return len(r.got) > 0 }, 4*time.Second, 100*time.Millisecond)
}

// pushUser is a test client that manages the queue "q" of one namespace, and that queue's push target.
type pushUser struct {
	flotillav1connect.PushServiceClient
	flotillav1connect.QueueServiceClient
	flotillav1connect.TenantServiceClient
	t         *testing.T
	namespace string
}

func newPushUser(t *testing.T, address, key, namespace string) *pushUser {
	t.Helper()
	as := connect.WithInterceptors(process.Bearer(key))
	return &pushUser{
		flotillav1connect.NewPushServiceClient(http.DefaultClient, address, as), flotillav1connect.NewQueueServiceClient(http.DefaultClient, address, as),
		flotillav1connect.NewTenantServiceClient(http.DefaultClient, address, as), t, namespace,
	}
}

func (u *pushUser) set(settings *flotillav1.PushSettings) (secret string) {
	u.t.Helper()
	return succeeds(u.SetPushTarget(u.t.Context(), &flotillav1.SetPushTargetRequest{Namespace: u.namespace, Queue: "q", Settings: settings}))(u.t).GetSigningSecret()
}

func (u *pushUser) get() *flotillav1.GetPushTargetResponse {
	u.t.Helper()
	return succeeds(u.GetPushTarget(u.t.Context(), &flotillav1.GetPushTargetRequest{Namespace: u.namespace, Queue: "q"}))(u.t)
}

func (u *pushUser) resume() error {
	_, err := u.ResumePushTarget(u.t.Context(), &flotillav1.ResumePushTargetRequest{Namespace: u.namespace, Queue: "q"})
	return err
}

func (u *pushUser) send(bodies ...string) {
	u.t.Helper()
	req := &flotillav1.SendMessagesRequest{Namespace: u.namespace, Queue: "q", RequestId: rand.Text()}
	for _, body := range bodies {
		req.Messages = append(req.Messages, &flotillav1.NewMessage{Body: []byte(body)})
	}
	succeeds(u.SendMessages(u.t.Context(), req))(u.t)
}

// drained waits until the queue is empty, and returns its counters.
func (u *pushUser) drained() (counts *flotillav1.QueueCounts) {
	u.t.Helper()
	require.Eventually(u.t, func() bool {
		response, err := u.GetQueue(u.t.Context(), &flotillav1.GetQueueRequest{Namespace: u.namespace, Queue: "q"})
		q := response.GetQueue()
		counts = q.GetCounts()
		return err == nil && q.GetReady()+q.GetInFlight()+q.GetDelayed() == 0
	}, time.Minute, 100*time.Millisecond)
	return counts
}

// nodeMetrics returns a node's metrics, or "" after an error.
func nodeMetrics(opsURL string) string {
	response, err := http.Get(opsURL + "/metrics")
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return string(text)
}

// pushingNode returns the index of the node that is running one push request, or -1.
func pushingNode(c *process.Cluster) int {
	for i := range c.Nodes {
		if strings.Contains(nodeMetrics(c.OpsURL(i)), "flotilla_push_running_requests 1\n") {
			return i
		}
	}
	return -1
}
