package machine

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
)

// predatesSetBack reports whether schedules are not notified when the time is set back.
func (m *Machine) predatesSetBack() bool { return m.ShardLevel() < 11 }

// predatesEarlyAbort reports whether the SETTLE step of a move that was aborted before its first step does not store the
// namespace's new epoch.
func (m *Machine) predatesEarlyAbort() bool { return m.ShardLevel() < 11 }

// predatesTTLs reports whether the TTLs in a command are ignored. An older gateway logged a TTL as an unknown field, which older
// replicas ignored (R4).
func predatesTTLs(c *internalv1.Command) bool { return c.GetLevel() < ttlLevel }

// ttlLevel is the level that a command must declare for its TTLs to apply.
const ttlLevel = 11

// LegacyTTLLease returns the ID of the lease with which a client emulates a key's TTL, if the client predates feature
// level 11. Such a client grants or renews this lease, and then sends the put. The ID differs from that of the key's
// dedicated lease, because otherwise the client would renew the dedicated lease even when its put is rejected.
func LegacyTTLLease(key []byte, ttl *durationpb.Duration) int64 {
	prefix := append(make([]byte, 0, 128), "ttl\x00"...) // on the stack, unless the key is long
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(append(prefix, key...), uint64(ttl.AsDuration())))
	return int64(binary.BigEndian.Uint64(sum[:8])&math.MaxInt64) | 1
}

// encodeWithLegacyTTLs encodes the request of a put or transaction with a LegacyTTLLease in place of each put's TTL.
// Requests are compared in this form, so that a retry matches even if the client or cluster was upgraded in between.
func encodeWithLegacyTTLs(c *internalv1.Command) ([]byte, error) {
	req := proto.Message(c.GetTxn())
	if c.GetPut() != nil {
		req = c.GetPut()
	}
	// Change the puts in place and change them back, because copying a request costs more than encoding it.
	type original struct {
		put   *flotillav1.PutRequest
		lease int64
		ttl   *durationpb.Duration
	}
	originals := make([]original, 0, 1)
	for _, part := range Parts(nil, req) {
		if put, ok := part.(*flotillav1.PutRequest); ok && put.GetTtl() != nil {
			originals = append(originals, original{put, put.GetLease(), put.GetTtl()})
			put.Lease, put.Ttl = LegacyTTLLease(put.GetKey(), put.GetTtl()), nil
		}
	}
	encoded, err := wire.Marshal(req)
	for _, o := range originals {
		o.put.Lease, o.put.Ttl = o.lease, o.ttl
	}
	if err != nil {
		return nil, fmt.Errorf("encode a request: %w", err)
	}
	return encoded, nil
}
