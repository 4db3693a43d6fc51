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

// A kept answer is for who sends the same request again. Whether its caller may do what
// is asked was found out before it came here, from the request alone; so who may not have
// the answer has sent another request, or one that touches a lease: whose keys it may
// write is compared too.
//
// What is kept of a request is a hash of 64 bits, for it is there for every write. Nobody
// can make another request with the same one, because it is keyed: with the number that
// the proposer of the entry has drawn, which no caller gets to know.

// asked is a request with an id.
type asked struct {
	digest requestDigest
	kind   requestKind
	// request is as the caller has sent it; nil if it is not to be compared.
	request []byte
	// writable is that of internal.v1.RequestAnswer.
	writable uint64
}

// askedOf is the request of the present command.
func (m *Machine) askedOf(c *internalv1.Command, kind requestKind, digest requestDigest, w writable) (asked, error) {
	a := asked{digest: digest, kind: kind}
	if !c.GetCompared() {
		return a, nil
	}
	a.writable = binary.LittleEndian.Uint64(w.digest[:])
	if c.GetSendable() != nil { // which queue it was is not known any more
		encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(c.GetSendable()) // it was just decoded
		sum := sha256.Sum256(append(w.digest[:], encoded...))
		a.writable = binary.LittleEndian.Uint64(sum[:])
	}
	if len(c.GetAsked()) > 0 {
		a.request = c.GetAsked()
		return a, nil
	}
	var err error
	if c.GetLevel() >= LevelKeyTTLs && (kind == kindPut || kind == kindTxn) {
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

// operationField is the number of the field of Command that has the request.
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
	default: // kindRevokeLease
		return 11
	}
}

// fieldOf finds a message in an encoded one, which was decoded before.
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
	return nil, fmt.Errorf("%w: a command lacks its request", ErrBadEntry)
}

// hash is what is kept of the request; 0 if it is not to be compared.
func (a *asked) hash(key uint64) uint64 {
	if a.request == nil {
		return 0
	}
	return max(keyedHash(key, a.request), 1)
}

// answer is a kept answer, whose request was hashed with a key. One that was kept when
// requests were not compared yet is for all that have its id.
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
