package flotilla

import (
	"context"
	"iter"
	"strings"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// ErrTriggerNotFound means that no trigger has this name.
var ErrTriggerNotFound = reason(flotillav1.Reason_REASON_TRIGGER_NOT_FOUND)

// Triggers manages a namespace's triggers, which send a message for each change under a key prefix. Setting one requires
// ActionWatch on the prefix, and ActionQueueSend on the queue and on the trigger's name. ParseKeyChange decodes the messages.
type Triggers struct {
	client    *Client
	namespace string
}

// TriggerSettings configures a trigger.
type TriggerSettings struct {
	// Prefix selects the keys. An empty prefix selects all keys.
	Prefix string
	// Queue receives the messages. A FIFO queue delivers each key's changes in order.
	Queue string
	// Kinds selects ChangePut, ChangeDelete or ChangeExpire. It defaults to all three.
	Kinds []ChangeKind
	// IncludeValues adds values of up to 16 KiB to the messages.
	IncludeValues bool
}

// Trigger describes a trigger and its progress. In a list, only Name is set if the caller may not read the trigger.
type Trigger struct {
	Name     string
	Settings TriggerSettings
	// Version changes whenever a call changes the trigger.
	Version     uint64
	State       flotillav1.TriggerState
	PauseReason flotillav1.TriggerPauseReason
	// SetBy is the credential that last set or resumed the trigger. KeyPerson is set if that is a person's API key.
	SetBy, KeyPerson string
	UpdatedAt        time.Time
	// Lag is the time since the trigger last had nothing to send, and LagRevisions is the number of revisions left to read.
	Lag          time.Duration
	LagRevisions uint64
	// Sent counts the trigger's messages, and Gaps counts those of the kind ChangeGap.
	Sent, Gaps uint64
	// BacklogChanges counts the unsent changes that are kept apart from the history. BacklogBytes is their size, which can grow to
	// BacklogBytesMax. Only Get and List set that limit.
	BacklogChanges, BacklogBytes, BacklogBytesMax uint64
}

// These are the values of Trigger.State. A paused trigger needs Resume, and one that has overflowed needs AcceptGap. The others
// continue once there is space.
const (
	TriggerActive        = flotillav1.TriggerState_TRIGGER_STATE_ACTIVE
	TriggerPaused        = flotillav1.TriggerState_TRIGGER_STATE_PAUSED
	TriggerQueueFull     = flotillav1.TriggerState_TRIGGER_STATE_QUEUE_FULL
	TriggerNamespaceFull = flotillav1.TriggerState_TRIGGER_STATE_NAMESPACE_FULL
	TriggerOverflowed    = flotillav1.TriggerState_TRIGGER_STATE_OVERFLOWED
)

// SetTriggerOptions configures Triggers.Set.
type SetTriggerOptions struct {
	// IfVersion, if set, returns ErrVersionMismatch unless the trigger has this version. 0 means no trigger.
	IfVersion *uint64
	// Paused also pauses the trigger.
	Paused bool
}

// Set creates a trigger, which starts with the next change, or replaces its settings. Unsent changes are still sent. It resumes
// a paused trigger only if a revoked credential was the reason.
func (t *Triggers) Set(ctx context.Context, name string, settings TriggerSettings, opts *SetTriggerOptions) (*Trigger, error) {
	opts = orZero(opts)
	req := &flotillav1.SetTriggerRequest{
		Namespace: t.namespace, Name: name, RequestId: t.client.ids.next(), IfVersion: opts.IfVersion, Paused: opts.Paused,
		Settings: &flotillav1.TriggerSettings{Prefix: []byte(settings.Prefix), Queue: settings.Queue, IncludeValues: settings.IncludeValues},
	}
	for _, kind := range settings.Kinds { // the server rejects an unknown kind
		req.Settings.Kinds = append(req.Settings.Kinds, flotillav1.ChangeKind(flotillav1.ChangeKind_value[changeKindPrefix+strings.ToUpper(string(kind))]))
	}
	response, err := callWithRetry(ctx, t.client, req, t.client.triggers.SetTrigger)
	if err != nil {
		return nil, err
	}
	return triggerOf(response.GetTrigger()), nil
}

// Get returns a trigger, or ErrTriggerNotFound.
func (t *Triggers) Get(ctx context.Context, name string) (*Trigger, error) {
	response, err := readWithRetry(ctx, t.client, &flotillav1.GetTriggerRequest{Namespace: t.namespace, Name: name}, t.client.triggers.GetTrigger)
	if err != nil {
		return nil, err
	}
	return triggerOf(response.GetTrigger()), nil
}

// List iterates over the triggers with a name prefix. Iteration stops after an error.
func (t *Triggers) List(ctx context.Context, prefix string) iter.Seq2[*Trigger, error] {
	return func(yield func(*Trigger, error) bool) {
		response, err := readWithRetry(ctx, t.client, &flotillav1.ListTriggersRequest{Namespace: t.namespace, Prefix: prefix}, t.client.triggers.ListTriggers)
		if err != nil {
			yield(nil, err)
			return
		}
		for _, found := range response.GetTriggers() {
			if !yield(triggerOf(found), nil) {
				return
			}
		}
	}
}

// Pause stops a trigger, which keeps its position.
func (t *Triggers) Pause(ctx context.Context, name string) error {
	req := &flotillav1.PauseTriggerRequest{Namespace: t.namespace, Name: name, RequestId: t.client.ids.next()}
	_, err := callWithRetry(ctx, t.client, req, t.client.triggers.PauseTrigger)
	return err
}

// Resume continues with the oldest unsent change. The trigger then depends on this client's credential.
func (t *Triggers) Resume(ctx context.Context, name string) error {
	req := &flotillav1.ResumeTriggerRequest{Namespace: t.namespace, Name: name, RequestId: t.client.ids.next()}
	_, err := callWithRetry(ctx, t.client, req, t.client.triggers.ResumeTrigger)
	return err
}

// AcceptGap is like Resume, but also continues a trigger that has overflowed. The trigger then reports the lost changes in a
// message of the kind ChangeGap.
func (t *Triggers) AcceptGap(ctx context.Context, name string) error {
	req := &flotillav1.ResumeTriggerRequest{Namespace: t.namespace, Name: name, RequestId: t.client.ids.next(), AcceptGap: true}
	_, err := callWithRetry(ctx, t.client, req, t.client.triggers.ResumeTrigger)
	return err
}

// Delete deletes a trigger, and reports whether it existed. Its messages stay in the queue.
func (t *Triggers) Delete(ctx context.Context, name string) (bool, error) {
	req := &flotillav1.DeleteTriggerRequest{Namespace: t.namespace, Name: name, RequestId: t.client.ids.next()}
	response, err := callWithRetry(ctx, t.client, req, t.client.triggers.DeleteTrigger)
	return response.GetDeleted(), err
}

const changeKindPrefix = "CHANGE_KIND_"

func triggerOf(p *flotillav1.Trigger) *Trigger {
	s := p.GetSettings()
	t := &Trigger{
		Name: p.GetName(), Settings: TriggerSettings{Prefix: string(s.GetPrefix()), Queue: s.GetQueue(), IncludeValues: s.GetIncludeValues()},
		Version: p.GetVersion(), State: p.GetState(), PauseReason: p.GetPauseReason(), SetBy: p.GetSetBy(), KeyPerson: p.GetKeyPerson(),
		Lag: p.GetLag().AsDuration(), LagRevisions: p.GetLagRevisions(), Sent: p.GetSent(), Gaps: p.GetGaps(),
		BacklogChanges: p.GetBacklogChanges(), BacklogBytes: p.GetBacklogBytes(), BacklogBytesMax: p.GetBacklogBytesMax(),
	}
	if p.GetUpdatedAt() != nil {
		t.UpdatedAt = p.GetUpdatedAt().AsTime()
	}
	for _, kind := range s.GetKinds() {
		t.Settings.Kinds = append(t.Settings.Kinds, ChangeKind(strings.ToLower(strings.TrimPrefix(kind.String(), changeKindPrefix))))
	}
	return t
}
