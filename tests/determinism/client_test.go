package determinism

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// client simulates a caller in one namespace, and the gateway that validates its requests.
type client struct {
	*generator
	ns *namespace
	// prefix restricts the caller to the keys and names that begin with it.
	prefix string
}

// send builds the command for a request. It sometimes wraps the request in a transaction, or adds a fencing token check or a request ID.
func (c client) send(req proto.Message) (command, error) {
	if op := operation(req); op.GetOperation() != nil && c.oneIn(4) {
		req = &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{op}}
	}
	m := req.ProtoReflect()
	if field := m.Descriptor().Fields().ByName("fence"); field != nil && c.oneIn(30) {
		name := c.name()
		m.Set(field, protoreflect.ValueOfMessage((&flotillav1.Fence{Lock: name, Token: c.claim(name)}).ProtoReflect()))
	}
	field := m.Descriptor().Fields().ByName("request_id")
	if field == nil || !c.oneIn(4) {
		return c.admit(req)
	}
	if !c.oneIn(10) { // otherwise, a different request reuses the ID
		c.requestIDs++
	}
	m.Set(field, protoreflect.ValueOfString(strconv.Itoa(c.requestIDs)))
	next, err := c.admit(req)
	if err == nil {
		next.Compared, next.Asked = true, rarely(c, 5, fmt.Append(nil, nameOf(req), xxhash.Sum64(encode(req))))
		c.retries = appendRecent(c.retries, next, 30)
	}
	return next, err
}

// admit validates a request and converts it to a command, as a gateway does. It returns an error for a request that would not reach
// the log.
func (c client) admit(req proto.Message) (command, error) {
	op, level := opOf(req), uint32(0)
	for op, part := range machine.Parts(op, req) {
		if err := c.prepare(op, part); err != nil {
			return command{}, err
		}
		if level = max(level, op.LevelFor(part)); machine.TTLOf(part) != nil {
			level = max(level, releasedLevel)
		}
	}
	level = min(level, max(c.node.replica.Level(), c.clusterLevel)) // the gateways of older releases declared lower levels

	limits, operation := &tenancy.Limits{LeasesMax: 10_000}, req
	if c.ns.limited {
		limits = &tenancy.Limits{LeasesMax: 3, KeysMax: 20, StoredBytesMax: 5000, MessagesMax: 5, HistorySeconds: 7200}
	}
	if op.IsCall {
		operation = must(op.Call(req))
	}
	next := command{machine.CommandOf(operation, limits), c.ns, req}
	next.NamespaceId, next.Epoch, next.Level, next.Actor = c.ns.id, c.ns.epoch, level, c.prefix
	next.KeysMax, next.StoredBytesMax, next.LeasesMax = uint64(limits.KeysMax), uint64(limits.StoredBytesMax), uint64(limits.LeasesMax)
	next.MessagesMax, next.HistorySeconds = uint64(limits.MessagesMax), uint64(limits.HistorySeconds)
	if c.node.replica.Level() >= machine.LevelTenants {
		next.Tenant = uint64(machine.TenantKeyOf(tenancy.TenantID(fmt.Sprint(c.ns.id % 2))))
		if c.ns.limited && c.IntN(10) == 0 {
			next.NoGrowth, next.NoLeases = &internalv1.ReachedLimit{Limit: tenancy.LimitTotalStored}, &internalv1.ReachedLimit{Limit: tenancy.LimitTotalLeases}
		}
	}
	if c.prefix != "" {
		names := &internalv1.KeyPrefixes{Prefixes: [][]byte{[]byte(c.prefix)}}
		next.Writable, next.Sendable = names, names
		for _, p := range rarely(c, 2, machine.OnLeases()) {
			next.Touchable = append(next.Touchable, &internalv1.ProcedureNames{Procedure: uint32(p.ID), Names: names})
		}
	}
	return next, nil
}

func (c client) prepare(op *procedure.Op, req proto.Message) (err error) {
	if op.Fill != nil {
		err = op.Fill(req, procedure.Filling{Now: c.now(), Caller: func() string { return c.prefix }})
	}
	if err == nil && machine.TTLOf(req) != nil {
		err = machine.CheckTTL(req)
	}
	if err = cmp.Or(err, op.CheckWithin(req, mvcc.HardLimits)); err != nil || op.Preflight == nil {
		return err
	}
	var stored proto.Message
	if question := op.Ask(req); question != nil {
		stored = c.read(question)
	}
	return op.Preflight(req, stored)
}

// read runs a read-only call. It returns nil if the call is rejected.
func (c client) read(req proto.Message) proto.Message {
	if c.state().Revision == 0 {
		return nil
	}
	op, view := opOf(req), c.node.shard.NewView()
	defer func() { require.NoError(c.t, view.Close()) }()
	response, err := machine.ReadCall(view, tenancy.NamespaceID(c.ns.id), 0, nil, must(op.Call(req)))
	if mvcc.IsRefusal(err) {
		return nil
	}
	require.NoError(c.t, err)
	return must(op.Answer(response))
}

// state returns the namespace's counters. They are zero if the shard has no complete copy of the namespace, as during a move.
func (c client) state() mvcc.State {
	view := c.node.shard.NewView()
	row, _, err := view.Row(machine.TableState, tenancy.NamespaceID(c.ns.id), nil)
	state, _, _ := machine.DecodeNamespaceState(row)
	require.NoError(c.t, errors.Join(err, view.Close()))
	return state
}

func opOf(req proto.Message) *procedure.Op { return cmp.Or(machine.OpOf(req), machine.InternalOp(req)) }

func (c client) now() time.Time { return time.UnixMilli(int64(c.header.TimeMS)).UTC() }

func (c client) name() string {
	return cmp.Or(c.prefix, pick(c, "a", "b")) + strconv.Itoa(c.IntN(c.names))
}

func (c client) key() []byte { return []byte(c.name()) }

func (c client) keyRange() *flotillav1.KeyRange { return &flotillav1.KeyRange{Prefix: c.key()[:1]} }

func (c client) label() string { return pick(c, "x", "y", "z") }

func (c client) value() []byte {
	if c.oneIn(60) {
		return bytes.Repeat([]byte(c.label()), pick(c, 200, 200, 200, 3000, 3000, 40_000, 250_000))
	}
	return []byte(pick(c, "", "1", "42", "text"))
}

func (c client) duration() *durationpb.Duration { return seconds(pick[int64](c, 1, 2, 5, 60)) }

func seconds(n int64) *durationpb.Duration { return &durationpb.Duration{Seconds: n} }

func (c client) soon() *timestamppb.Timestamp {
	return timestamppb.New(c.now().Add(c.duration().AsDuration()))
}

func (c client) revision() uint64 {
	current := uint64(c.state().Revision)
	return current - min(current, c.Uint64N(8))
}

// lease returns one of the namespace's leases. This may be a lease that was created for a key with a TTL.
func (c client) lease() int64 {
	view := c.node.shard.NewView()
	list, err := machine.ListLeases(view, tenancy.NamespaceID(c.ns.id), &mvcc.State{}, &flotillav1.ListLeasesRequest{Limit: 10_000})
	require.NoError(c.t, errors.Join(err, view.Close()))
	return max(pick(c, list.GetIds()...), 1)
}

func (c client) claim(name string) uint64 {
	lock := as[*flotillav1.GetLockResponse](c.read(&flotillav1.GetLockRequest{Name: name})).GetLock()
	return max(pick(c, slices.Concat(lock.GetHolders(), lock.GetWaiters())...).GetToken(), 1)
}

func (c client) receipts(queue string) []string {
	recent := c.ns.receipts[queue]
	return slices.Clone(recent[c.IntN(max(len(recent), 1)):])
}

func (c client) messageID(queue string) uint64 {
	found := c.read(&flotillav1.PeekMessagesRequest{Queue: queue, Limit: 3, Delayed: c.oneIn(2)})
	return pick(c, as[*flotillav1.PeekMessagesResponse](found).GetMessages()...).GetId()
}

func (c client) instance() *flotillav1.Instance {
	return pick(c, as[*flotillav1.ResolveServiceResponse](c.read(&flotillav1.ResolveServiceRequest{Service: c.name()})).GetInstances()...)
}

func (c client) rolloutVersion(name string) uint64 {
	return as[*flotillav1.GetConfigResponse](c.read(&flotillav1.GetConfigRequest{Name: name})).GetRollout().GetVersion()
}

func (c client) worker(group string) *flotillav1.Worker {
	return pick(c, as[*flotillav1.GetWorkGroupResponse](c.read(&flotillav1.GetWorkGroupRequest{Name: group})).GetWorkers()...)
}
