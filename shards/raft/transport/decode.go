package transport

import (
	"errors"
	"fmt"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// dragonboat's decoders trust their input. Some inputs make them loop forever, recurse without limit, or allocate a hundred times
// the input's size. Before a message is passed to those decoders, the function check therefore validates its structure: wire
// types, lengths, depth and counts. If a decoder still panics, the panic is converted to an error, because another node's bytes
// must not crash this node.

// These limits are higher than the counts in any valid batch. The Raft library limits a batch to 64 MiB, and for that limit it
// counts each message as at least 192 bytes and each entry as at least 128 bytes.
const (
	messagesMax = 1 << 19
	entriesMax  = 1 << 20
	filesMax    = 1 << 12
)

var errMalformed = errors.New("a message is malformed")

// decodeBatch decodes a batch of messages. The result shares no memory with b.
func decodeBatch(b []byte) (batch pb.MessageBatch, err error) {
	defer recovered(&err)
	if err := check(b, shapeBatch); err != nil {
		return pb.MessageBatch{}, err
	}
	if err := batch.Unmarshal(b); err != nil {
		return pb.MessageBatch{}, fmt.Errorf("%w: %w", errMalformed, err)
	}
	return batch, nil
}

// decodeChunk decodes a snapshot chunk. The result shares no memory with b.
func decodeChunk(b []byte) (chunk pb.Chunk, err error) {
	defer recovered(&err)
	if err := check(b, shapeChunk); err != nil {
		return pb.Chunk{}, err
	}
	if err := chunk.Unmarshal(b); err != nil {
		return pb.Chunk{}, fmt.Errorf("%w: %w", errMalformed, err)
	}
	return chunk, nil
}

func recovered(err *error) {
	if what := recover(); what != nil {
		*err = fmt.Errorf("%w: %v", errMalformed, what)
	}
}

// shape identifies the Raft library's message type that some bytes should contain.
type shape int

const (
	shapeNone shape = iota // a field that is not a nested message
	shapeBatch
	shapeMessage
	shapeEntry
	shapeSnapshot
	shapeFile
	shapeMembership
	shapePair
	shapeChunk
)

// inner returns the shape of a field, or shapeNone if it is not a nested message.
func (s shape) inner(field protowire.Number) shape {
	switch {
	case s == shapeBatch && field == 1:
		return shapeMessage
	case s == shapeMessage && field == 11:
		return shapeEntry
	case s == shapeMessage && field == 12:
		return shapeSnapshot
	case s == shapeSnapshot && field == 6, s == shapeChunk && field == 10:
		return shapeMembership
	case s == shapeSnapshot && field == 7, s == shapeChunk && field == 18:
		return shapeFile
	case s == shapeMembership && field >= 2 && field <= 5:
		return shapePair
	}
	return shapeNone
}

// counts holds the number of messages, entries and files that have been seen in a frame, so that they can be checked against
// the limits.
type counts struct{ messages, entries, files int }

func (c *counts) add(s shape) error {
	switch s {
	case shapeMessage:
		c.messages++
	case shapeEntry:
		c.entries++
	case shapeFile:
		c.files++
	default:
	}
	if c.messages > messagesMax || c.entries > entriesMax || c.files > filesMax {
		return fmt.Errorf("%w: it holds too many messages, entries or files", errMalformed)
	}
	return nil
}

// check validates the structure of an encoded message. Shapes nest at most five deep, which bounds the recursion.
func check(b []byte, s shape) error { return new(counts).check(b, s) }

func (c *counts) check(b []byte, s shape) error {
	for len(b) > 0 {
		field, wire, n := protowire.ConsumeTag(b)
		if n < 0 {
			return errMalformed
		}
		b = b[n:]
		inner := s.inner(field)
		switch {
		case wire == protowire.VarintType && inner == shapeNone:
			_, n = protowire.ConsumeVarint(b)
		case wire == protowire.BytesType:
			var value []byte
			value, n = protowire.ConsumeBytes(b)
			if n >= 0 && inner != shapeNone {
				if err := c.inside(value, inner); err != nil {
					return err
				}
			}
		default: // dragonboat writes no other wire types
			return errMalformed
		}
		if n < 0 {
			return errMalformed
		}
		b = b[n:]
	}
	return nil
}

func (c *counts) inside(b []byte, s shape) error {
	if err := c.add(s); err != nil {
		return err
	}
	if s == shapeEntry {
		return nil // entries have their own codec, which checks its lengths
	}
	return c.check(b, s)
}
