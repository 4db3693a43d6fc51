package gateway

import "github.com/flotillakv/flotilla/gateway/services/push"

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
