package shards

import (
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// ErrUpgrading means that the cluster has not reached machine.LevelServing. Nothing was applied. All released SDKs try another node
// after an error with this reason.
var ErrUpgrading = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHUTTING_DOWN, Code: codes.Unavailable,
	Message:    fmt.Sprintf("the cluster is being upgraded, and this node is waiting for feature level %d", machine.LevelServing),
	Advice:     "nothing was applied; try another node, or try again once all nodes are upgraded: an operator can check with `flotilla upgrade status`",
	RetryAfter: 250 * time.Millisecond,
}

// CheckServing returns ErrUpgrading if a feature level is too low to serve clients. It is the only check for clusters that may have
// nodes older than version 0.5.0: client calls, background work and most operator commands are behind it.
func CheckServing(level uint32) error {
	if level < machine.LevelServing {
		return ErrUpgrading
	}
	return nil
}
