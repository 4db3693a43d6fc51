package machine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
)

// An entry of the Raft log holds the commands of one group commit:
//
//	byte  0      format: 2, or 3 if the entry has a round
//	bytes 1-8    proposer: a random number chosen each time a replica starts, little endian
//	bytes 9-16   the proposer's sequence number for the entry, little endian
//	bytes 17-24  the proposing leader's wall clock, in milliseconds since 1970, little endian
//	bytes 25-32  the proposing leader's estimate of the shard clock, in milliseconds, little endian
//	bytes 33-40  only in format 3: the round, little endian (see entry_budget.go)
//	then for each command
//	             its length (uvarint), and an internal.v1.Command
//
// The replica that proposed an entry uses the proposer ID and the sequence number to find the callers that wait for the entry's
// results. The proposer ID is also the secret key for hashing requests (see request_asked.go). Callers must not be able to
// predict those hashes, so the ID is never revealed to them.
//
// The wall clock provides timestamps, which are shown to users and used by time-based rules such as history retention. It jumps
// when a node's clock is set. The shard clock measures durations, such as the TTL of a lease. It advances with the nodes'
// monotonic clocks.
const (
	entryFormat = 2
	headerBytes = 33

	roundFormat = 3
	roundBytes  = 8
)

// Header is the fixed part of an entry.
type Header struct {
	Proposer uint64
	Sequence uint64
	// TimeMS is the proposing leader's clock in milliseconds since 1970.
	TimeMS uint64
	// ClockMS is the proposing leader's estimate of the shard's clock in
	// milliseconds.
	ClockMS uint64
	// Round identifies a series of entries that are deferred together, or is 0. It requires feature level 12.
	Round uint64
}

// ErrBadEntry means that a log entry cannot be decoded. The replica must halt, because skipping the entry would make it diverge
// from the others.
var ErrBadEntry = errors.New("malformed log entry")

// AppendHeader begins an entry.
func AppendHeader(dst []byte, h Header) []byte {
	start := len(dst)
	dst = append(dst, entryFormat)
	dst = binary.LittleEndian.AppendUint64(dst, h.Proposer)
	dst = binary.LittleEndian.AppendUint64(dst, h.Sequence)
	dst = binary.LittleEndian.AppendUint64(dst, h.TimeMS)
	dst = binary.LittleEndian.AppendUint64(dst, h.ClockMS)
	if h.Round == 0 {
		return dst
	}
	dst[start] = roundFormat
	return binary.LittleEndian.AppendUint64(dst, h.Round)
}

// AppendCommand adds an encoded command to an entry.
func AppendCommand(dst, command []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(command)))
	return append(dst, command...)
}

// DecodeHeader splits an entry into its header and its commands.
func DecodeHeader(entry []byte) (h Header, commands []byte, err error) {
	if len(entry) < headerBytes || entry[0] == roundFormat && len(entry) < headerBytes+roundBytes {
		return Header{}, nil, fmt.Errorf("%w: %d bytes are less than a header", ErrBadEntry, len(entry))
	}
	if entry[0] != entryFormat && entry[0] != roundFormat {
		return Header{}, nil, fmt.Errorf("%w: format %d, this version knows %d", ErrBadEntry, entry[0], roundFormat)
	}
	h = Header{
		Proposer: binary.LittleEndian.Uint64(entry[1:]),
		Sequence: binary.LittleEndian.Uint64(entry[9:]),
		TimeMS:   binary.LittleEndian.Uint64(entry[17:]),
		ClockMS:  binary.LittleEndian.Uint64(entry[25:]),
	}
	if commands = entry[headerBytes:]; entry[0] == roundFormat {
		h.Round, commands = binary.LittleEndian.Uint64(commands), commands[roundBytes:]
	}
	return h, commands, nil
}

// splitCommands visits the encoded commands of an entry.
func splitCommands(commands []byte) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for len(commands) > 0 {
			length, n := binary.Uvarint(commands)
			if n <= 0 || length > uint64(len(commands)-n) {
				yield(nil, fmt.Errorf("%w: a command is longer than the entry", ErrBadEntry))
				return
			}
			if !yield(commands[n:n+int(length)], nil) {
				return
			}
			commands = commands[n+int(length):]
		}
	}
}
