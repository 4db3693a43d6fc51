package flotilla

import (
	"cmp"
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

// explainUnsupported converts an older server's rejection of a newer field in req to ErrUnimplemented. It returns
// other errors as is.
func explainUnsupported(req proto.Message, err error) error {
	if e, ok := errors.AsType[*Error](err); ok && e.Is(ErrInvalid) {
		if feature := newerFeatureAt(req, e.Metadata["field"]); feature != "" {
			return unsupported(e, feature)
		}
	}
	return err
}

// newerFeatureAt names the feature that makes an older server find a field of req empty, or returns "". path is a
// field path, such as "success[0].put.key".
func newerFeatureAt(req proto.Message, path string) string {
	if write, ok := req.(interface{ GetTtlKey() []byte }); ok && path == "key" && len(write.GetTtlKey()) > 0 {
		return "a TTL in this request"
	}
	txn, _ := req.(*flotillav1.TxnRequest)
	for i, compare := range txn.GetCompare() {
		if _, ok := compare.GetTarget().(*flotillav1.Compare_Number); ok && path == fmt.Sprintf("compare[%d].target", i) {
			return "numeric comparisons"
		}
		if compare.GetRateLimit() != nil && path == fmt.Sprintf("compare[%d].subject", i) {
			return "rate limits"
		}
	}
	for branch, ops := range map[string][]*flotillav1.TxnOperation{"success": txn.GetSuccess(), "failure": txn.GetFailure()} {
		for i, op := range ops {
			if rest, ok := strings.CutPrefix(path, fmt.Sprintf("%s[%d].", branch, i)); ok {
				_, rest, _ = strings.Cut(rest, ".")
				return cmp.Or(newerFeatureAt(op.GetPut(), rest), newerFeatureAt(op.GetAdd(), rest), newerFeatureAt(op.GetTxn(), rest))
			}
		}
	}
	return ""
}

// newerServiceAt names the feature of an RPC's path, if older servers treat that path like a wrong URL. Otherwise it returns "".
func newerServiceAt(path string) string {
	switch {
	case strings.Contains(path, "/flotilla.v1.JobService/"):
		return "tracked jobs"
	case strings.Contains(path, "/flotilla.v1.TriggerService/"):
		return "triggers"
	}
	return ""
}

// requireJobs fails on an older server, which would accept QueueSettings.JobRetention and ignore it.
func (q *Queue) requireJobs(ctx context.Context) error {
	req := &flotillav1.ListJobsRequest{Namespace: q.namespace, Queue: q.name, State: flotillav1.JobState_JOB_STATE_EXPIRED, Limit: 1}
	_, err := readWithRetry(ctx, q.client, req, q.client.jobs.ListJobs)
	return err
}

// operateIfSupported is operate for a request that older servers cannot decode. They report it as invalid, which
// becomes ErrUnimplemented.
func (k *KV) operateIfSupported(ctx context.Context, request, response proto.Message) error {
	err := k.operate(ctx, request, response)
	if e, ok := errors.AsType[*Error](err); ok && e.Is(ErrInvalid) && e.Metadata["field"] == "call" {
		return unsupported(e, strings.TrimSuffix(string(proto.MessageName(request).Name()), "Request"))
	}
	return err
}

func unsupported(rejection *Error, feature string) error {
	return &Error{
		Code: connect.CodeUnimplemented, Reason: flotillav1.Reason_REASON_UNIMPLEMENTED, unknown: rejection.unknown,
		Message: "this server version does not support " + feature + ": upgrade the cluster",
	}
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
