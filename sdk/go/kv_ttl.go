package flotilla

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A write with a TTL sends its key as ttl_key. A server that would ignore the TTL ignores that field too, and
// rejects the write for its empty key. This protects each request, whichever node it reaches.

// explainTTL converts an older server's rejection of a TTL in req to ErrUnimplemented. It returns other errors as is.
func explainTTL(req proto.Message, err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok || !e.Is(ErrInvalid) || !sentAsTTLKey(req, e.Metadata["field"]) {
		return err
	}
	return &Error{
		Code: connect.CodeUnimplemented, Reason: flotillav1.Reason_REASON_UNIMPLEMENTED, unknown: e.unknown,
		Message: "this server version does not support a TTL in an add or a transaction: upgrade the cluster",
	}
}

// sentAsTTLKey reports whether a field path, such as "success[0].put.key", names a key that req sends as ttl_key.
func sentAsTTLKey(req proto.Message, path string) bool {
	if write, ok := req.(interface{ GetTtlKey() []byte }); ok {
		return path == "key" && len(write.GetTtlKey()) > 0
	}
	txn, _ := req.(*flotillav1.TxnRequest)
	for branch, ops := range map[string][]*flotillav1.TxnOperation{"success": txn.GetSuccess(), "failure": txn.GetFailure()} {
		for i, op := range ops {
			if rest, ok := strings.CutPrefix(path, fmt.Sprintf("%s[%d].", branch, i)); ok {
				_, rest, _ = strings.Cut(rest, ".")
				return sentAsTTLKey(op.GetPut(), rest) || sentAsTTLKey(op.GetAdd(), rest) || sentAsTTLKey(op.GetTxn(), rest)
			}
		}
	}
	return false
}

// putOnLegacyLease writes a key with a TTL to a cluster below feature level 11, in two or three calls.
func (k *KV) putOnLegacyLease(ctx context.Context, key string, value []byte, opts PutOptions, requestID string) (*PutResult, error) {
	lease, err := k.legacyLease(ctx, key, opts.TTL)
	if err != nil {
		return nil, err
	}
	opts.Lease, opts.TTL, opts.RequestID = lease, 0, requestID
	return k.Put(ctx, key, value, &opts)
}

// leaseAttemptsMax limits retries when a lease expires between Grant and KeepAlive.
const leaseAttemptsMax = 3

// legacyLease grants or renews the lease for a key with a TTL. The ID is derived from the key and TTL, so repeated
// writes share a lease and retries are identical requests.
func (k *KV) legacyLease(ctx context.Context, key string, ttl time.Duration) (int64, error) {
	leases := &Leases{client: k.client, namespace: k.namespace}
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte("ttl\x00"+key), uint64(ttl)))
	id := int64(binary.BigEndian.Uint64(sum[:8])&math.MaxInt64) | 1
	for n := 1; ; n++ {
		_, err := leases.Grant(ctx, ttl, &GrantOptions{ID: id})
		if !errors.Is(err, ErrLeaseExists) {
			return id, err
		}
		if ttls, err := leases.KeepAlive(ctx, id); err != nil || ttls[0] > 0 || n == leaseAttemptsMax {
			return id, err // the write will report an expired lease
		}
	}
}
