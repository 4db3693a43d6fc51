package model_test

import (
	"cmp"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tests/model"
)

// TestTriggersAgreeWithModel lets triggers fall behind while random writes, expiries, compactions and purges happen. It then compares the
// triggers' messages with the model.
func TestTriggersAgreeWithModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := &triggeredPair{leasedPair: newLeasedPair(t)}
		defer p.close()
		p.addTrigger(t)
		steps := []func(*rapid.T){
			p.put, p.put, p.put, p.put, p.delete, p.add, p.txn, p.extend, p.grant, p.revoke,
			p.catchUp, p.compact, p.purge, p.load, p.addTrigger,
		}
		for _, step := range rapid.SliceOfN(rapid.IntRange(0, len(steps)-1), 40, 49).Draw(t, "steps") {
			p.nowMS += rapid.SampledFrom([]uint64{0, 0, 250, 1000}).Draw(t, "ms")
			p.expire(t) // the model does not specify the order of leases that change while they are overdue
			steps[step](t)
		}
		p.catchUp(t)
	})
}

// triggeredPair extends leasedPair (a state machine and its reference model) with triggers. Each trigger and its queue are named after
// the trigger's index.
type triggeredPair struct {
	*leasedPair
	triggers []*model.Trigger
	versions []uint64
}

func callOn[A proto.Message](p *triggeredPair, req proto.Message) A {
	op := cmp.Or(machine.OpOf(req), machine.InternalOp(req))
	call, err := op.Call(req)
	require.NoError(p.t, err)
	result, err := p.apply(p.t, &internalv1.Command{MessagesMax: 3, Operation: &internalv1.Command_Call{Call: call}})
	require.NoError(p.t, err)
	encoded, _ := result.(*internalv1.CallAnswer)
	response, err := op.Answer(encoded)
	require.NoError(p.t, err)
	typed, _ := response.(A)
	return typed
}

func (p *triggeredPair) addTrigger(t *rapid.T) {
	name := strconv.Itoa(len(p.triggers))
	added := &model.Trigger{Prefix: rapid.SampledFrom([]string{"", "a", "b", "\xff"}).Draw(t, "prefix"), Values: rapid.Bool().Draw(t, "values"), Sent: p.model.Revision()}
	settings := &flotillav1.TriggerSettings{Prefix: []byte(added.Prefix), Queue: name, IncludeValues: added.Values}
	for i, kind := range []string{"put", "delete", "expire"} {
		if rapid.Bool().Draw(t, kind) {
			added.Kinds, settings.Kinds = append(added.Kinds, kind), append(settings.Kinds, flotillav1.ChangeKind(i+1))
		}
	}
	set := callOn[*internalv1.ChangeTriggerResponse](p, &internalv1.ChangeTriggerRequest{Name: name, Change: internalv1.TriggerChange_TRIGGER_CHANGE_SET, Settings: settings})
	p.triggers, p.versions = append(p.triggers, added), append(p.versions, set.GetTrigger().GetVersion())
}

// expire uses a single command to expire everything that is due. With several commands, keys with a TTL could expire between the expiries
// of two leases, which cannot happen in the model.
func (p *triggeredPair) expire(t *rapid.T) {
	_, err := p.apply(t, machine.CommandOf(&internalv1.ExpireLeases{LeasesMax: 1000, KeysMax: 1000}, nil))
	require.NoError(t, err)
	p.model.ExpireLeases(p.nowMS)
}

func (p *triggeredPair) compact(t *rapid.T) {
	req := &flotillav1.CompactRequest{Revision: p.model.Revision() - rapid.Uint64Range(0, p.model.Revision()).Draw(t, "kept")}
	compareCommand(t, p.leasedPair, req, machine.CommandOf(req, nil), p.model.Compact)
}

func (p *triggeredPair) purge(t *rapid.T) {
	_, err := p.apply(t, machine.CommandOf(&internalv1.PurgeSlice{EventsMax: rapid.Uint32Range(1, 20).Draw(t, "events")}, nil))
	require.NoError(t, err)
}

// catchUp advances the triggers until they have sent all changes, and compares their messages with the model. Size limits and full
// queues may end a batch in the middle of a revision.
func (p *triggeredPair) catchUp(t *rapid.T) {
	req := &internalv1.AdvanceTriggersRequest{ValidVersions: p.versions, BytesMax: rapid.SampledFrom([]uint64{0, 1, 200}).Draw(t, "bytes")}
	got := make([][]model.KeyChange, len(p.triggers))
	for more := true; more; {
		batch := callOn[*internalv1.AdvanceTriggersResponse](p, req)
		if more = batch.GetMore() || batch.GetBlocked(); batch.GetMore() {
			continue
		}
		for i := range got {
			got[i] = append(got[i], p.drain(t, strconv.Itoa(i))...)
		}
	}
	for i, specified := range p.triggers {
		require.Equal(t, sortExpired(p.model.CatchUp(specified)), sortExpired(got[i]), "trigger %+v", specified)
	}
}

// sortExpired sorts consecutive changes for keys that expired in the same revision, because their order is unspecified.
func sortExpired(changes []model.KeyChange) []model.KeyChange {
	for start := 0; start < len(changes); {
		end := start
		for end < len(changes) && changes[end].Kind == "expire" && changes[end].Revision == changes[start].Revision {
			end++
		}
		slices.SortFunc(changes[start:end], func(a, b model.KeyChange) int { return cmp.Compare(a.Key, b.Key) })
		start = max(end, start+1)
	}
	return changes
}

func (p *triggeredPair) drain(t *rapid.T, name string) (changes []model.KeyChange) {
	messages := callOn[*flotillav1.ReceiveMessagesResponse](p, &flotillav1.ReceiveMessagesRequest{Queue: name, Limit: 100}).GetMessages()
	slices.SortFunc(messages, func(a, b *flotillav1.Message) int { return cmp.Compare(a.GetId(), b.GetId()) })
	for _, m := range messages {
		c, err := flotilla.ParseKeyChange(m.GetBody())
		require.NoError(t, err)
		changes = append(changes, model.KeyChange{
			Kind: string(c.Kind), Key: c.Key, Value: string(c.Value), Revision: c.Revision, LastRevision: c.LastRevision, ValueOmitted: c.ValueOmitted,
		})
		callOn[proto.Message](p, &flotillav1.AckMessagesRequest{Queue: name, Receipts: []string{m.GetReceipt()}})
	}
	return changes
}
