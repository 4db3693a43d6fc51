package machine

import (
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/tenancy"
)

// pendingAnswers holds the responses of the current log entry until its row is written. The next entry reuses their memory.
type pendingAnswers struct {
	list     []pendingAnswer
	byDigest map[requestDigest]*internalv1.RequestAnswer
	messages []internalv1.RequestAnswer
	bytes    []byte // the digests and encoded responses in messages
}

type pendingAnswer struct {
	ns     tenancy.NamespaceID
	answer *internalv1.RequestAnswer
}

// After an entry with more responses or bytes than this, the memory is released instead of reused.
const (
	pendingReusedMax      = 1024
	pendingBytesReusedMax = 64 << 10
)

// encode returns a message with a digest and, unless it is too large, a response. The message is valid until reset.
func (p *pendingAnswers) encode(digest requestDigest, response proto.Message) *internalv1.RequestAnswer {
	// If append moves a slice, the earlier messages stay valid in the old array.
	p.messages = append(p.messages, internalv1.RequestAnswer{})
	a := &p.messages[len(p.messages)-1]
	p.bytes = append(p.bytes, digest[:]...)
	end := len(p.bytes)
	a.Digest = p.bytes[end-len(digest) : end : end]
	if wire.Size(response) > answerBytesMax {
		return a
	}
	// Encoding a newly built message cannot fail. If it did, the response would be treated as too large to store.
	if encoded, err := wire.Append(p.bytes, response); err == nil {
		p.bytes, a.Response = encoded, slices.Clip(encoded[end:])
	}
	return a
}

func (p *pendingAnswers) add(ns tenancy.NamespaceID, answer *internalv1.RequestAnswer) {
	if p.byDigest == nil {
		p.byDigest = make(map[requestDigest]*internalv1.RequestAnswer)
	}
	p.list = append(p.list, pendingAnswer{ns, answer})
	// As in a stored row, a lookup finds the first response with a digest.
	if digest := requestDigest(answer.GetDigest()); p.byDigest[digest] == nil {
		p.byDigest[digest] = answer
	}
}

func (p *pendingAnswers) reset() {
	if len(p.list) > pendingReusedMax || len(p.bytes) > pendingBytesReusedMax {
		*p = pendingAnswers{}
		return
	}
	clear(p.byDigest)
	clear(p.list)
	p.list, p.messages, p.bytes = p.list[:0], p.messages[:0], p.bytes[:0]
}
