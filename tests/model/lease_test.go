package model_test

import (
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/store/storetest"
	"github.com/flotillakv/flotilla/tests/model"
)

// TestLeasesAgreeWithModel applies random requests and clock advances to a state machine and to the model. After each step, their
// responses, leases and keys must match. The state machine is occasionally reloaded from its stored rows.
func TestLeasesAgreeWithModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := newLeasedPair(t)
		defer p.close()
		p.quota(t)
		// Run more steps than t.Repeat would, because a lease needs several steps to be granted, get keys, be renewed and expire.
		steps := []func(*rapid.T){
			p.grant, p.grant, p.keepAlive, p.revoke, p.expire, p.expire, p.expire,
			p.put, p.put, p.put, p.extend, p.extend, p.add, p.txn, p.delete, p.load, p.quota, p.caller, p.caller,
		}
		for _, step := range rapid.SliceOfN(rapid.IntRange(0, len(steps)-1), 40, 80).Draw(t, "steps") {
			if rapid.Bool().Draw(t, "time passes") {
				p.nowMS += rapid.SampledFrom([]uint64{1, 249, 250, 500, 1000, 2000}).Draw(t, "ms")
			}
			steps[step](t)
			p.check(t)
		}
	})
}

// leasedPair holds the state machine and the reference model of one run, with one namespace.
type leasedPair struct {
	t       *rapid.T
	store   *store.Store
	rows    *store.Shard
	machine *machine.Machine
	index   uint64
	nowMS   uint64
	model   *model.Leased
}

const (
	leasedNamespace = 5
	// leasesMax is a lease quota that is higher than the number of leases that a run can grant.
	leasesMax = 1000
)

func newLeasedPair(t *rapid.T) *leasedPair {
	st, err := store.Open(storetest.NewDisk().Config())
	if err != nil {
		t.Fatal(err)
	}
	p := &leasedPair{t: t, store: st, rows: st.Shard(1), model: model.NewLeased()}
	p.model.NowMS, p.model.ChooseLease = func() uint64 { return p.nowMS }, p.storedLease
	p.load(t)
	if _, err := p.apply(t, &internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: machine.Level}}}); err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *leasedPair) close() {
	if err := p.store.Close(); err != nil {
		p.t.Fatal(err)
	}
}

func (p *leasedPair) load(t *rapid.T) {
	view := p.rows.NewView()
	p.machine = machine.New()
	_, err := p.machine.Load(view)
	if closeErr := view.Close(); err != nil || closeErr != nil {
		t.Fatal(err, closeErr)
	}
}

// apply applies a command to the state machine as a separate log entry.
func (p *leasedPair) apply(t *rapid.T, c *internalv1.Command) (proto.Message, error) {
	c.NamespaceId, c.Epoch = leasedNamespace, 1
	encoded, err := proto.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	entry := machine.AppendCommand(machine.AppendHeader(nil, machine.Header{ClockMS: p.nowMS}), encoded)
	p.index++
	batch := p.rows.NewBatch()
	results, err := p.machine.Apply(batch, p.index, entry, nil)
	if err == nil {
		_, err = p.machine.Finish(batch, nil)
	}
	if err == nil {
		err = batch.Commit()
	}
	if closeErr := batch.Close(); err != nil || closeErr != nil {
		t.Fatal(err, closeErr)
	}
	p.machine.NextExpiry() // a replica also calls this, and it must have no side effects
	return results[0].Response, results[0].Err
}

// compareCommand requires the same response from the state machine and the model.
func compareCommand[Req, Res proto.Message](t *rapid.T, p *leasedPair, req Req, c *internalv1.Command, specified func(Req) (Res, error)) {
	t.Helper()
	compare(t, req, func() (res Res, err error) {
		response, err := p.apply(t, c)
		if err != nil {
			return res, err
		}
		res, ok := response.(Res)
		if !ok {
			t.Fatalf("the answer is a %T", response)
		}
		return res, nil
	}, specified)
}

func anyLease(t *rapid.T) int64 {
	return rapid.SampledFrom([]int64{1, 2, 3, 4, 1, 2, 0}).Draw(t, "lease")
}

// usedLease draws a lease ID. Unlike anyLease, it can also return a lease that was created by a write with a TTL.
func (p *leasedPair) usedLease(t *rapid.T) int64 {
	return rapid.SampledFrom(append(p.model.LeaseIDs(), anyLease(t))).Draw(t, "used lease")
}

func anyTTL(t *rapid.T) *durationpb.Duration {
	return rapid.SampledFrom([]*durationpb.Duration{nil, {Seconds: 1}, {Seconds: 3}, {Nanos: 1}, nil, {}}).Draw(t, "ttl")
}

func (p *leasedPair) grant(t *rapid.T) {
	req := &flotillav1.GrantLeaseRequest{Id: anyLease(t), Ttl: &durationpb.Duration{
		Seconds: rapid.SampledFrom([]int64{1, 1, 1, 2, 2, 0}).Draw(t, "ttl"), Nanos: rapid.SampledFrom([]int32{0, 0, 1}).Draw(t, "nanos"),
	}}
	c := &internalv1.Command{Operation: &internalv1.Command_GrantLease{
		GrantLease: &internalv1.GrantLease{Request: req, LeasesMax: leasesMax},
	}}
	compareCommand(t, p, req, c, func(req *flotillav1.GrantLeaseRequest) (*flotillav1.GrantLeaseResponse, error) {
		return p.model.GrantLease(p.nowMS, req)
	})
}

func (p *leasedPair) keepAlive(t *rapid.T) {
	req := &flotillav1.KeepAliveRequest{Ids: rapid.SliceOfN(rapid.Custom(p.usedLease), 0, 6).Draw(t, "leases")}
	c := &internalv1.Command{Operation: &internalv1.Command_KeepAlive{KeepAlive: req}}
	compareCommand(t, p, req, c, func(req *flotillav1.KeepAliveRequest) (*flotillav1.KeepAliveResponse, error) {
		return p.model.KeepAlive(p.nowMS, req)
	})
}

func (p *leasedPair) revoke(t *rapid.T) {
	req := &flotillav1.RevokeLeaseRequest{Id: p.usedLease(t)}
	c := &internalv1.Command{Operation: &internalv1.Command_RevokeLease{RevokeLease: req}}
	compareCommand(t, p, req, p.restricted(c), p.model.RevokeLease)
}

func (p *leasedPair) put(t *rapid.T) {
	req := anyPut(t, p.model.Revision())
	req.Fence = nil
	if req.GetLease() != 0 {
		req.Lease = p.usedLease(t)
	} else if !req.GetIgnoreLease() {
		req.Ttl = anyTTL(t)
	}
	compareCommand(t, p, req, p.bounded(&internalv1.Command{Operation: &internalv1.Command_Put{Put: req}}), p.model.Put)
}

// The add method runs an Add request outside a transaction. Such a request is stored in the Raft log in the generic wrapper command named
// Call.
func (p *leasedPair) add(t *rapid.T) {
	req := anyAdd(t, p.model.Revision())
	req.Fence, req.Ttl = nil, anyTTL(t)
	compareKeyCall(t, p, req, p.model.Add)
}

func (p *leasedPair) extend(t *rapid.T) {
	compareKeyCall(t, p, &flotillav1.ExtendTTLRequest{Key: anyKey().Draw(t, "key"), Ttl: anyTTL(t)}, p.model.ExtendTTL)
}

// compareKeyCall is like compareCommand, but for a key operation that is stored in the generic wrapper command named Call.
func compareKeyCall[Req, Res proto.Message](t *rapid.T, p *leasedPair, req Req, specified func(Req) (Res, error)) {
	op := machine.OpOf(req)
	call, err := op.Call(req)
	require.NoError(t, err)
	compare(t, req, func() (res Res, err error) {
		answer, err := p.apply(t, p.bounded(&internalv1.Command{Operation: &internalv1.Command_Call{Call: call}}))
		if err != nil {
			return res, err
		}
		called, _ := answer.(*internalv1.CallAnswer)
		response, err := op.Answer(called)
		res, _ = response.(Res)
		return res, err
	}, specified)
}

func (p *leasedPair) delete(t *rapid.T) {
	req := anyDelete(t, p.model.Revision())
	req.Fence = nil
	compareCommand(t, p, req, &internalv1.Command{Operation: &internalv1.Command_Delete{Delete: req}}, p.model.Delete)
}

// txn puts or deletes a key on the condition that the key is attached to a lease. It may also write another key with a TTL.
func (p *leasedPair) txn(t *rapid.T) {
	key := anyKey().Draw(t, "key")
	req := &flotillav1.TxnRequest{
		Compare: []*flotillav1.Compare{{
			Subject: &flotillav1.Compare_Key{Key: key}, Target: &flotillav1.Compare_Lease{Lease: anyLease(t)},
			Relation: flotillav1.Compare_Relation(rapid.Int32Range(0, 4).Draw(t, "relation")),
		}},
		Success: []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_Put{
			Put: &flotillav1.PutRequest{Key: key, Lease: p.usedLease(t)},
		}}},
		Failure: []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_Delete{
			Delete: &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: key}},
		}}},
	}
	if ttl := anyTTL(t); ttl != nil {
		put := &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: &flotillav1.PutRequest{Key: anyKey().Draw(t, "other key"), Ttl: ttl}}}
		nested := &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Txn{Txn: &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{put}}}}
		req.Success = slices.Insert(req.Success, rapid.IntRange(0, 1).Draw(t, "position"), nested)
	}
	compareCommand(t, p, req, p.bounded(&internalv1.Command{Operation: &internalv1.Command_Txn{Txn: req}}), p.model.Txn)
}

// The quota method draws a random quota for the following requests.
func (p *leasedPair) quota(t *rapid.T) { p.model.KeysMax, p.model.BytesMax = anyQuota(t) }

// The bounded method adds the current quota to a command.
func (p *leasedPair) bounded(c *internalv1.Command) *internalv1.Command {
	c.KeysMax, c.StoredBytesMax = uint64(p.model.KeysMax), uint64(p.model.BytesMax)
	c.Level, c.LeasesMax = 11, leasesMax
	return p.restricted(c)
}

// The caller method draws random permissions for the following requests: write access to all keys or only to some.
func (p *leasedPair) caller(t *rapid.T) {
	p.model.Writable = rapid.SampledFrom([][]string{nil, nil, {}, {"a"}, {"a", "b"}, {"aa", "ab", "c"}, {"\xff"}}).Draw(t, "writable")
}

// The restricted method adds the caller's write permissions to a command.
func (p *leasedPair) restricted(c *internalv1.Command) *internalv1.Command {
	if p.model.Writable == nil {
		return c
	}
	c.Writable = &internalv1.KeyPrefixes{}
	for _, prefix := range p.model.Writable {
		c.Writable.Prefixes = append(c.Writable.Prefixes, []byte(prefix))
	}
	return c
}

// expire expires everything that is due, in batches of random size.
func (p *leasedPair) expire(t *rapid.T) {
	bounds := &internalv1.ExpireLeases{
		LeasesMax: rapid.Uint32Range(1, 3).Draw(t, "leases max"), KeysMax: rapid.Uint32Range(0, 3).Draw(t, "keys max"),
	}
	var leases, keys uint64
	uncounted := uint64(len(slices.DeleteFunc(p.model.LeaseIDs(), p.model.CountsTowardQuota))) // keys with a TTL may exceed the batch's KeysMax
	for more := true; more; {
		response, err := p.apply(t, &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: bounds}})
		expired, ok := response.(*internalv1.ExpireLeasesResponse)
		if err != nil || !ok {
			t.Fatalf("expire: %v, %v", response, err)
		}
		if n := expired.GetLeases(); n > uint64(bounds.GetLeasesMax()) || (n > 1 && expired.GetKeys() > uint64(bounds.GetKeysMax())+uncounted) {
			t.Fatalf("%v is more than %v", expired, bounds)
		}
		leases, keys, more = leases+expired.GetLeases(), keys+expired.GetKeys(), expired.GetMore()
	}
	wantLeases, wantKeys := p.model.ExpireLeases(p.nowMS)
	if leases != uint64(wantLeases) || keys != uint64(wantKeys) {
		t.Fatalf("%d leases with %d keys ended, want %d with %d", leases, keys, wantLeases, wantKeys)
	}
}

func (p *leasedPair) storedKeys() *flotillav1.RangeResponse {
	t, view := p.t, p.rows.NewView()
	defer func() {
		if err := view.Close(); err != nil {
			t.Fatal(err)
		}
	}()
	state := mvcc.NewState()
	row, ok, err := view.Row(machine.TableState, leasedNamespace, nil)
	if ok && err == nil {
		state, _, err = machine.DecodeNamespaceState(row)
	}
	if err != nil {
		t.Fatal(err)
	}
	found, err := mvcc.Range(view.Namespace(leasedNamespace), &state, &flotillav1.RangeRequest{}, mvcc.ReadLimits{})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// storedLease returns the lease that the state machine has attached to a key.
func (p *leasedPair) storedLease(key string) int64 {
	for _, kv := range p.storedKeys().GetKvs() {
		if string(kv.GetKey()) == key {
			return kv.GetLease()
		}
	}
	return 0
}

// check compares the stored state with the model.
func (p *leasedPair) check(t *rapid.T) {
	view := p.rows.NewView()
	defer func() {
		if err := view.Close(); err != nil {
			t.Fatal(err)
		}
	}()
	found := p.storedKeys()
	if diff := cmp.Diff(p.model.Keys(), found.GetKvs(), protocmp.Transform()); diff != "" {
		t.Fatalf("keys (-model +machine):\n%s", diff)
	}
	if found.GetRevision() != p.model.Revision() {
		t.Fatalf("revision %d, want %d", found.GetRevision(), p.model.Revision())
	}
	type attached map[int64][]string
	want, got := attached{}, attached{}
	for _, id := range p.model.LeaseIDs() {
		if p.model.CountsTowardQuota(id) {
			want[id] = p.model.LeaseKeys(id)
		}
	}
	p.checkReads(t, view)
	it := view.Rows(machine.TableLeases, 0, nil, nil)
	for it.Next() {
		_, id, err := machine.DecodeLeaseKey(it.Key())
		if err != nil {
			t.Fatal(err)
		}
		got[id] = nil
		value, err := it.Value()
		if err != nil {
			t.Fatal(err)
		}
		lease, err := machine.DecodeLease(value)
		if err != nil || lease.Keys != uint64(len(want[id])) {
			t.Fatalf("lease %d is stored as %+v (%v), and has the keys %q", id, lease, err, want[id])
		}
	}
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
	it = view.Rows(machine.TableLeaseKeys, leasedNamespace, nil, nil)
	for it.Next() {
		id := int64(binary.BigEndian.Uint64(it.Key()))
		got[id] = append(got[id], string(machine.AttachedKey(it.Key())))
	}
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("leases and their keys (-model +machine):\n%s", diff)
	}
}

// checkReads compares the lease information and remaining TTLs that clients can read with those in the model.
func (p *leasedPair) checkReads(t *rapid.T, view *store.View) {
	list, err := machine.ListLeases(view, leasedNamespace, &mvcc.State{}, &flotillav1.ListLeasesRequest{Limit: leasesMax})
	require.NoError(t, err)
	require.Equal(t, p.model.LeaseIDs(), list.GetIds())
	for _, id := range list.GetIds() {
		lease, err := machine.GetLease(view, leasedNamespace, p.nowMS, &mvcc.State{}, &flotillav1.GetLeaseRequest{Id: id, Keys: true})
		require.NoError(t, err)
		require.Equal(t, fmt.Sprintf("%q", p.model.LeaseKeys(id)), fmt.Sprintf("%q", lease.GetKeys()))
	}
	for _, kv := range p.model.Keys() {
		req := &flotillav1.GetWithTTLRequest{Key: kv.GetKey()}
		call, err := machine.OpOf(req).Call(req)
		require.NoError(t, err)
		answer, err := machine.ReadCall(view, leasedNamespace, p.nowMS, nil, call)
		require.NoError(t, err)
		got, err := machine.OpOf(req).Answer(answer)
		require.NoError(t, err)
		want := p.model.GetWithTTL(req)
		require.True(t, proto.Equal(want, got), "got %v, want %v", got, want)
	}
}
