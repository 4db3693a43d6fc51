package gateway

import (
	"net/http"

	"github.com/flotillakv/flotilla/gateway/internal/push"
	"github.com/flotillakv/flotilla/internal/webhook"
)

type (
	// A Pusher delivers queue messages to push targets.
	Pusher = push.Sender
	// PushConfig configures a Pusher.
	PushConfig = push.Config
)

// PushConcurrencyDefault is the default limit for a node's concurrent requests to push targets.
const PushConcurrencyDefault = push.ConcurrencyDefault

// NewPusher returns a Pusher, which delivers nothing until it is started.
func NewPusher(cfg PushConfig) *Pusher { return push.NewSender(cfg) }

// rejectPush responds to a push request whose target points back at a cluster, and reports whether it did. Such a
// target could enqueue messages forever. Only the plain HTTP API accepts an arbitrary body, so the others need no check.
func rejectPush(w http.ResponseWriter, r *http.Request) bool {
	if r.Method != http.MethodPost || !webhook.IsDelivery(r.Header) {
		return false
	}
	w.Header().Set(webhook.NoRetryHeader, "true")
	http.Error(w, "a push target must not point at the Flotilla API", http.StatusLoopDetected)
	return true
}
