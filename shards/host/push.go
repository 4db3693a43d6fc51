package host

import (
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/shards/procedures/trigger"
	"github.com/flotillakv/flotilla/tenancy"
)

type pushListener = func(namespace tenancy.NamespaceID, queue string)

// OnPushReady sets the function to call when a push target has deliverable messages on a shard that this node leads. The function
// must not block. It may ignore a notification, because notifications are repeated until the messages are received.
func (sv *serving) OnPushReady(notify func(namespace tenancy.NamespaceID, queue string)) {
	sv.pushReady.Store(&notify)
}

// OnTriggersReady is like OnPushReady, for a namespace whose triggers have changes to send.
func (sv *serving) OnTriggersReady(notify func(tenancy.NamespaceID)) { sv.triggersReady.Store(&notify) }

func (sv *serving) signalPush(s *shard, signals []machine.Signal) {
	for _, signal := range signals {
		if signal.Name == trigger.Signal && s.leads() {
			if notify := sv.triggersReady.Load(); notify != nil {
				(*notify)(signal.Namespace)
			}
		}
		if name, ok := queue.PushSignal(signal.Name); ok && s.leads() {
			if notify := sv.pushReady.Load(); notify != nil {
				(*notify)(signal.Namespace, name)
			}
		}
	}
}
