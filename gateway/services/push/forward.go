package push

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// outboxMax limits the signals that wait for one node.
	outboxMax      = 4096
	forwardTimeout = 2 * time.Second
)

var (
	errDisabled = &refusal.Error{
		Reason: flotillav1.Reason_REASON_UNIMPLEMENTED, Code: codes.Unimplemented,
		Message: "push delivery is turned off in this cluster", Advice: "ask the operator to enable it, or receive the messages with a consumer",
	}
	errNoSender = &refusal.Error{
		Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.Unavailable, RetryAfter: time.Second,
		Message: "no node that sends push requests is available", Advice: "try again",
	}
)

// NotifyPush receives the signals that another node forwards. They are never forwarded again.
func (s *Sender) NotifyPush(req *internalv1.NotifyPushRequest) error {
	if !s.sends() || req.GetClusterId() != s.cfg.ClusterID {
		return errNoSender
	}
	for _, q := range req.GetQueues() {
		s.wake(queueID{tenancy.NamespaceID(q.GetNamespaceId()), q.GetQueue()})
	}
	return nil
}

// pickNode chooses another node to send a namespace's requests. It returns errDisabled or errNoSender if there is none.
func (s *Sender) pickNode(namespace tenancy.NamespaceID) (string, error) {
	enabled := !s.cfg.Off
	var live []string
	if s.cfg.Nodes != nil {
		for id, node := range s.cfg.Nodes() {
			if id == s.cfg.NodeID || !node.GetPushes() || node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED {
				continue
			}
			if enabled = true; node.GetDeadSinceMs() == 0 && node.GetState() != internalv1.NodeState_NODE_STATE_DRAINING {
				live = append(live, id)
			}
		}
	}
	switch {
	case !enabled:
		return "", errDisabled
	case len(live) == 0:
		return "", errNoSender
	}
	slices.Sort(live)
	return live[(uint64(namespace)+s.forwardFailures.Load())%uint64(len(live))], nil
}

// forward passes a signal to another node. A lost signal only delays delivery until the queue repeats it.
func (s *Sender) forward(id queueID) {
	node, err := s.pickNode(id.namespace)
	if err != nil {
		s.metrics.postponed(byNoSender)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch outbox, life := s.outboxes[node], s.life; {
	case life == nil || len(outbox) == outboxMax:
	case outbox != nil:
		outbox[id] = struct{}{}
	default:
		s.outboxes[node] = map[queueID]struct{}{id: {}}
		s.running.Go(func() {
			for queues := s.takeOutbox(node); len(queues) > 0; queues = s.takeOutbox(node) {
				if s.notifyNode(life.requests, node, queues) != nil {
					s.forwardFailures.Add(1)
					s.metrics.postponed(byNoSender)
				}
			}
		})
	}
}

func (s *Sender) takeOutbox(node string) (queues []*internalv1.PushQueue) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.outboxes[node] {
		queues = append(queues, &internalv1.PushQueue{NamespaceId: uint64(id.namespace), Queue: id.name})
	}
	clear(s.outboxes[node])
	if len(queues) == 0 {
		delete(s.outboxes, node)
	}
	return queues
}

func (s *Sender) notifyNode(ctx context.Context, node string, queues []*internalv1.PushQueue) error {
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	peer, err := s.cfg.Peer(node)
	if err == nil {
		_, err = peer.NotifyPush(ctx, &internalv1.NotifyPushRequest{ClusterId: s.cfg.ClusterID, Queues: queues})
	}
	return err
}
