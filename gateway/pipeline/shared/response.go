package shared

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/klauspost/compress/gzip"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
)

const (
	// compressedBytesMin is the size from which compressing a response is worth the time that each client takes to decompress it.
	compressedBytesMin = 4 << 10
	// slotBytesMin is how much content a response must be built from to need a slot. See Copies.building.
	slotBytesMin = 64 << 10
	// responseBytes is the approximate memory use of a cached response, without its content.
	responseBytes = 256
	// responsesMax limits the cached responses of a copy. It is reached only if watchers have little in common.
	responsesMax = 1024
)

// A Response is shared between watchers, and must not be modified.
type Response struct {
	// Answer is the encoded response, as a shard would return it.
	Answer *internalv1.CallAnswer
	// version is the version of the service.
	version uint64
}

// A responseKey is equal for the requests that get the same response from one state.
type responseKey struct {
	// selection encodes the filters of a service, or the versions of documents.
	selection string
	// from is the version of the service that the client has, if the response depends on it.
	from        uint64
	differences bool
	compression flotillav1.Compression
}

// A plan describes a response without building it.
type plan struct {
	key     responseKey
	version uint64
	// inputBytes is about how much content build reads, and rows how many instances. Callers are billed for rows as by a shard.
	inputBytes, rows int
	build            func() proto.Message
	// wrap returns the response that holds a compressed one.
	wrap func(compressed []byte) proto.Message
}

// response returns the response that a plan describes, from the cache if possible. The caller holds contentMu.
func (c *sharedCopy) response(ctx context.Context, p plan) (*Response, error) {
	if found := c.responses[p.key]; found != nil {
		return found, nil
	}
	if p.inputBytes >= slotBytesMin {
		if ctx.Err() != nil || c.copies.building.Take(ctx, c.tenant, 0) != nil {
			return nil, ErrBypass
		}
		defer c.copies.building.End(c.tenant)
	}
	encoded, err := p.encode()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBypass, err)
	}
	built := &Response{Answer: &internalv1.CallAnswer{Answer: encoded, RowsVisited: uint64(p.rows)}, version: p.version}

	if len(c.responses) >= responsesMax {
		c.responses, c.cached = nil, 0
	}
	if size := responseBytes + len(p.key.selection) + len(encoded); c.copies.resize(c, c.state.bytes()+c.cached+size) {
		if c.responses == nil {
			c.responses = make(map[responseKey]*Response)
		}
		c.responses[p.key], c.cached = built, c.cached+size
	}
	return built, nil
}

// encode builds the response, and compresses it if the client allows that and it becomes smaller.
func (p plan) encode() ([]byte, error) {
	message := p.build()
	plain, err := wire.Marshal(message)
	if err != nil || len(plain) < compressedBytesMin {
		return plain, err
	}
	content := plain
	switch p.key.compression {
	case flotillav1.Compression_COMPRESSION_GZIP_PROTO:
	case flotillav1.Compression_COMPRESSION_GZIP_JSON:
		if content, err = protojson.Marshal(message); err != nil {
			return nil, err
		}
	default:
		return plain, nil
	}
	var compressed bytes.Buffer
	writer := gzip.NewWriter(&compressed)
	_, err = writer.Write(content)
	if err = errors.Join(err, writer.Close()); err != nil || compressed.Len() >= len(plain) {
		return plain, err
	}
	return wire.Marshal(p.wrap(compressed.Bytes()))
}
