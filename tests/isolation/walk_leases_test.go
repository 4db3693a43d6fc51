package isolation

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// leaseWith grants a lease and attaches the given keys.
func (a *tenant) leaseWith(t *testing.T, keys ...string) int64 {
	t.Helper()
	owner := as(a.key)
	granted, err := owner.leases.GrantLease(t.Context(), &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Hour)})
	require.NoError(t, err)
	for _, key := range keys {
		_, err := owner.kv.Put(t.Context(), &flotillav1.PutRequest{Key: []byte(key), Lease: granted.GetId()})
		require.NoError(t, err)
	}
	return granted.GetId()
}

// leaseRequests returns every lease operation, with the permissions it requires on the lease's keys.
func leaseRequests() map[string]struct {
	method  string // includes the service name
	needs   tenancy.Action
	request func(id int64) proto.Message
} {
	type row = struct {
		method  string
		needs   tenancy.Action
		request func(id int64) proto.Message
	}
	key := []byte(walkPrefix + "new")
	put := func(id int64) *flotillav1.Operation {
		return &flotillav1.Operation{Operation: &flotillav1.Operation_Put{Put: &flotillav1.PutRequest{Key: key, Lease: id}}}
	}
	txn := func(op *flotillav1.Operation) *flotillav1.TxnRequest {
		return &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{inTxn(op)}}
	}
	etcdPutOn := func(id int64) *pb.PutRequest { return &pb.PutRequest{Key: key, Lease: id} }
	return map[string]row{
		"put":          {"KVService.Put", write, func(id int64) proto.Message { return put(id).GetPut() }},
		"put in a txn": {"KVService.Txn", write, func(id int64) proto.Message { return txn(txnOperation(txn(put(id)))) }},
		"put in a batch": {"KVService.Batch", write, func(id int64) proto.Message {
			return &flotillav1.BatchRequest{Operations: []*flotillav1.Operation{put(id)}}
		}},
		"put in a pipeline": {"KVService.Pipeline", write, func(id int64) proto.Message {
			return &flotillav1.PipelineRequest{Operations: []*flotillav1.Operation{txnOperation(txn(put(id)))}}
		}},
		"revoke":   {"LeaseService.RevokeLease", write, func(id int64) proto.Message { return &flotillav1.RevokeLeaseRequest{Id: id} }},
		"its keys": {"LeaseService.GetLease", read, func(id int64) proto.Message { return &flotillav1.GetLeaseRequest{Id: id, Keys: true} }},
		"its time": {"LeaseService.GetLease", 0, func(id int64) proto.Message { return &flotillav1.GetLeaseRequest{Id: id} }},
		"renew":    {"LeaseService.KeepAlive", 0, func(id int64) proto.Message { return &flotillav1.KeepAliveRequest{Ids: []int64{id}} }},

		"take a lock on it": {"LockService.AcquireLock", write, func(id int64) proto.Message {
			return &flotillav1.AcquireLockRequest{Name: fmt.Sprint(walkPrefix, fresh.Add(1)), Lease: id}
		}},

		"etcd's put": {"KV.Put", write, func(id int64) proto.Message { return etcdPutOn(id) }},
		"etcd's put in a txn": {"KV.Txn", write, func(id int64) proto.Message {
			return &pb.TxnRequest{Success: []*pb.RequestOp{etcdPut(etcdPutOn(id))}}
		}},
		"etcd's revoke":   {"Lease.LeaseRevoke", write, func(id int64) proto.Message { return &pb.LeaseRevokeRequest{ID: id} }},
		"etcd's its keys": {"Lease.LeaseTimeToLive", read, func(id int64) proto.Message { return &pb.LeaseTimeToLiveRequest{ID: id, Keys: true} }},
		"etcd's its time": {"Lease.LeaseTimeToLive", 0, func(id int64) proto.Message { return &pb.LeaseTimeToLiveRequest{ID: id} }},
		"etcd's renew":    {"Lease.LeaseKeepAlive", 0, func(id int64) proto.Message { return &pb.LeaseKeepAliveRequest{ID: id} }},
	}
}

// TestLeaseOperationsRequireAccessToAllAttachedKeys runs every lease operation with permission for some of the lease's keys, and for all
// of them.
func TestLeaseOperationsRequireAccessToAllAttachedKeys(t *testing.T) {
	t.Parallel()
	w := newWalker(t)
	ports := map[protoreflect.FullName]caller{
		"flotilla.v1":  overConnect{"Connect over HTTP 2", shared.node.APIURL(), "proto", nil, http2("")},
		"etcdserverpb": dialEtcd(t, ""),
	}
	methods := make(map[string]protoreflect.MethodDescriptor)
	for name := range ports {
		for _, method := range methodsOf(name) {
			methods[string(method.Parent().Name())+"."+string(method.Name())] = method
		}
	}
	const mine, others = walkPrefix + "k", "others/k"
	for what, row := range leaseRequests() {
		t.Run(what, func(t *testing.T) {
			method := methods[row.method]
			port := ports[method.ParentFile().Package()]
			may := func(needs tenancy.Action, prefixes ...string) tenancy.Permissions {
				all := tenancy.Permissions{{Actions: lease, Namespace: walkNamespace}, {Actions: write | lock, Prefix: []byte(walkPrefix)}}
				for _, prefix := range prefixes {
					all = append(all, tenancy.Permission{Actions: needs, Namespace: walkNamespace, Prefix: []byte(prefix)})
				}
				return all
			}
			for _, credential := range w.credentials(t, may(row.needs|read, walkPrefix, "other")) {
				requireVerdict(t, served, port, method, "who may do it to all keys", credential, row.request(w.tenant.leaseWith(t, mine, others)))
			}
			for _, credential := range w.credentials(t, may(row.needs|read, walkPrefix)) {
				requireVerdict(t, served, port, method, "who may do it to all keys of this one", credential, row.request(w.tenant.leaseWith(t, mine)))
			}
			if row.needs == 0 {
				for _, credential := range w.credentials(t, may(read)) {
					requireVerdict(t, served, port, method, "who may do nothing to its keys", credential, row.request(w.tenant.leaseWith(t, mine, others)))
				}
				return
			}
			for who, permissions := range map[string]tenancy.Permissions{
				"one of its keys":        may(row.needs, walkPrefix),
				"both keys, but not it":  may((read|write)&^row.needs, others),
				"both in another place":  append(may(row.needs, walkPrefix), tenancy.Permission{Actions: read | write, Namespace: "other"}),
				"another key beside one": may(row.needs, walkPrefix, "others/l"),
			} {
				for _, credential := range w.credentials(t, permissions) {
					id := w.tenant.leaseWith(t, mine, others)
					requireVerdict(t, denied, port, method, "who may do it to "+who, credential, row.request(id))
					left, err := as(w.tenant.key).leases.GetLease(t.Context(), &flotillav1.GetLeaseRequest{Id: id, Keys: true})
					require.NoError(t, err)
					require.Equal(t, [][]byte{[]byte(others), []byte(mine)}, left.GetKeys())
				}
			}
		})
	}
}
