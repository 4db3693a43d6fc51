package machine

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// These constants limit the number and the age of the responses that a shard stores for retries. They affect the stored state, so
// they must be the same on all replicas.
const (
	answersKeptMax = 1 << 19
	answerKeptMS   = 10 * 60 * 1000
	// answersOutlivedMax limits the number of expired responses that are removed while one log entry is applied. The limit is
	// needed because a very large number can expire during an idle period. Rows are removed as a whole, so the limit can be
	// exceeded by part of a row.
	answersOutlivedMax = 4096
	// answerBytesMax is the maximum size of a stored response. For a larger response, only its revision is stored.
	answerBytesMax = 4096
)

// requestKind identifies the type of command that a stored response belongs to. Its values are stored on disk, so they must
// never change.
type requestKind uint32

const (
	kindPut     requestKind = 1
	kindDelete  requestKind = 2
	kindTxn     requestKind = 3
	kindCompact requestKind = 4

	kindGrantLease  requestKind = 5
	kindRevokeLease requestKind = 6

	kindCall requestKind = 7
)

// AlreadyAppliedError is returned for a retry of a request that was applied, if the original response cannot be returned. Either
// the response was too large to store, or it belongs to a different type of request.
type AlreadyAppliedError struct {
	// Revision is the namespace's revision after the first attempt.
	Revision mvcc.Revision
}

func (e *AlreadyAppliedError) Error() string {
	return fmt.Sprintf("a write with this request ID was applied at revision %d", e.Revision)
}

// Refusal marks the error as a rejection, because the retry changed nothing.
func (e *AlreadyAppliedError) Refusal() {}

// ClientError returns the client-facing error.
func (e *AlreadyAppliedError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_ALREADY_APPLIED, Code: codes.AlreadyExists,
		Advice: "do not send it again; read the keys if their values are needed", Metadata: refusal.Metadata{"revision": e.Revision},
	}
}

// RequestIDReusedError rejects an ID that was used for another request, or by a caller with other write
// permissions.
type RequestIDReusedError struct{}

func (*RequestIDReusedError) Error() string {
	return "the request ID was already used for a different request, or by a caller with different permissions"
}

// Refusal marks the error as a rejection.
func (*RequestIDReusedError) Refusal() {}

// ClientError returns the client-facing error.
func (*RequestIDReusedError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_REQUEST_ID_REUSED, Code: codes.FailedPrecondition, HTTPStatus: 422,
		Advice: "nothing was applied; use a unique ID for each write, and reuse it only for retries",
	}
}

// requestDigest is a hash of a namespace ID and a request ID. It is the key under which a stored response is found.
type requestDigest [16]byte

func digestOf(ns tenancy.NamespaceID, requestID string) requestDigest {
	var buf [128]byte
	full := sha256.Sum256(append(binary.LittleEndian.AppendUint64(buf[:0], uint64(ns)), requestID...))
	return requestDigest(full[:16])
}

func decodeAnswer(a *internalv1.RequestAnswer, kind requestKind) (proto.Message, error) {
	if requestKind(a.GetKind()) != kind || a.GetResponse() == nil {
		return nil, &AlreadyAppliedError{Revision: mvcc.Revision(a.GetRevision())}
	}
	var response proto.Message
	switch kind {
	case kindPut:
		response = &flotillav1.PutResponse{}
	case kindDelete:
		response = &flotillav1.DeleteResponse{}
	case kindTxn:
		response = &flotillav1.TxnResponse{}
	case kindCompact:
		response = &flotillav1.CompactResponse{}
	case kindGrantLease:
		response = &flotillav1.GrantLeaseResponse{}
	case kindRevokeLease:
		response = &flotillav1.RevokeLeaseResponse{}
	case kindCall:
		response = &internalv1.CallAnswer{}
	}

	if err := proto.Unmarshal(a.GetResponse(), response); err != nil {
		return nil, fmt.Errorf("decode a stored response: %w", err)
	}
	return response, nil
}
