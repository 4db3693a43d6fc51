package machine

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// A stored response is returned only for a retry of the same request. The gateway authorizes each request from its contents, so a
// caller that may send an identical request may also see the response. The exception is a request that involves a lease, whose
// authorization depends on the lease's keys. In that case, the caller's write permissions are compared too.
//
// To save space, only a 64-bit hash of each request is stored. Callers cannot construct a collision, because the hash is keyed
// with the entry's random proposer ID, which they never learn.

// asked identifies a request that has a request ID, for comparison with its retries.
type asked struct {
	digest requestDigest
	kind   requestKind
	// request is the encoded request as the caller sent it, or nil if retries are not compared.
	request []byte
	// writable is a digest of the caller's permissions, as in internal.v1.RequestAnswer.
	writable uint64
	// group is a hash of the group of a generated request ID, or 0 if the response must be kept after its eviction.
	group uint64
}

// askedOf returns the data by which the current command's request is compared with its retries.
func (m *Machine) askedOf(c *internalv1.Command, kind requestKind, digest requestDigest, w writable) (asked, error) {
	a := asked{digest: digest, kind: kind}
	if !c.GetCompared() {
		return a, nil
	}
	a.writable = binary.LittleEndian.Uint64(w.digest[:])
	// Include the queues that the caller may send to in the digest. A retry only returns the stored response, so the machine does
	// not check the caller's permission for the queue again.
	if c.GetSendable() != nil {
		encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(c.GetSendable()) // cannot fail: it was just decoded
		sum := sha256.Sum256(append(w.digest[:], encoded...))
		a.writable = binary.LittleEndian.Uint64(sum[:])
	}

	if len(c.GetAsked()) > 0 {
		a.request = c.GetAsked()
		return a, nil
	}
	var err error
	if !predatesTTLs(c) && (kind == kindPut || kind == kindTxn) {
		a.request, err = encodeWithLegacyTTLs(c)
		return a, err
	}
	if a.request, err = fieldOf(m.encoded, operationField(kind)); err == nil && kind == kindGrantLease {
		a.request, err = fieldOf(a.request, fieldGrantRequest)
	}
	return a, err
}

// fieldGrantRequest is the number of GrantLease.request.
const fieldGrantRequest = 1

// operationField returns the number of the Command field that holds a request of this kind.
func operationField(kind requestKind) protowire.Number {
	switch kind {
	case kindPut:
		return 3
	case kindDelete:
		return 4
	case kindTxn:
		return 5
	case kindCompact:
		return 6
	case kindGrantLease:
		return 9
	case kindCall:
		return 20
	default: // the only remaining kind is kindRevokeLease
		return 11
	}
}

// fieldOf returns the bytes of a nested message. The outer message has already been decoded successfully.
func fieldOf(message []byte, wanted protowire.Number) ([]byte, error) {
	for len(message) > 0 {
		number, kind, n := protowire.ConsumeTag(message)
		if n < 0 {
			break
		}
		message = message[n:]
		if number == wanted && kind == protowire.BytesType {
			if value, n := protowire.ConsumeBytes(message); n >= 0 {
				return value, nil
			}
			break
		}
		if n = protowire.ConsumeFieldValue(number, kind, message); n < 0 {
			break
		}
		message = message[n:]
	}
	return nil, errNoRequest
}

var errNoRequest = fmt.Errorf("%w: a command lacks its request", ErrBadEntry)

// hash returns the hash to store for the request, or 0 if retries are not compared.
func (a *asked) hash(key uint64) uint64 {
	if a.request == nil {
		return 0
	}
	return max(keyedHash(key, a.request), 1)
}

// answer returns the stored response if this request is the same as the original request, and a *RequestIDReusedError if it is
// not. It takes the hash key that was used for the original request. A response that was stored without a hash matches any
// request with the same ID.
func (a *asked) answer(kept *internalv1.RequestAnswer, key uint64) (proto.Message, error) {
	key = cmp.Or(kept.GetKey(), key)
	if kept.GetRequest() != 0 && a.request != nil {
		same := requestKind(kept.GetKind()) == a.kind && kept.GetRequest() == a.hash(key)
		if !same || a.writable != 0 && a.writable != kept.GetWritable() {
			return nil, &RequestIDReusedError{}
		}
	}
	return decodeAnswer(kept, a.kind)
}
