package sqs

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"strconv"
	"strings"
	"unicode/utf8"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A handle is a decoded SQS receipt handle. Unlike a QueueService receipt, it stays valid after the visibility timeout, so it
// also holds the fields needed to find the message without the receipt. Its encoding is the base64 of
//
//	checksum (4 B) | receipt, number, priority and group, separated by spaces
//
// The checksum covers the queue's name, so a handle from another queue is rejected. The checksum guards only against mistakes. A
// handle does not need protection against forgery, because a caller with permission to receive may delete any message anyway.
type handle struct {
	receipt string
	number  uint64
	back    *flotillav1.CameBack
}

func (c *call) checksum(name, text string) uint32 {
	return crc32.ChecksumIEEE([]byte(string(c.principal.Tenant) + "/" + c.namespace + "/" + name + "/" + text))
}

func (c *call) handleOf(name string, m *flotillav1.Message) string {
	text := m.GetReceipt() + " " + strconv.FormatUint(m.GetId(), 10) + " " + strconv.Itoa(int(m.GetPriority())) + " " + m.GetGroup()
	return base64.RawURLEncoding.EncodeToString(append(binary.BigEndian.AppendUint32(nil, c.checksum(name, text)), text...))
}

func (c *call) parseHandle(name, given string) (handle, error) {
	if given == "" {
		return handle{}, missing("ReceiptHandle")
	}
	raw, err := base64.RawURLEncoding.DecodeString(given)
	if err == nil && len(raw) > 4 && utf8.Valid(raw[4:]) && binary.BigEndian.Uint32(raw) == c.checksum(name, string(raw[4:])) {
		if parts := strings.SplitN(string(raw[4:]), " ", 4); len(parts) == 4 {
			number, wrongNumber := strconv.ParseUint(parts[1], 10, 64)
			priority, wrongPriority := strconv.ParseUint(parts[2], 10, 8)
			if wrongNumber == nil && wrongPriority == nil {
				return handle{parts[0], number, &flotillav1.CameBack{Group: parts[3], Priority: uint32(priority)}}, nil
			}
		}
	}
	return handle{}, invalidHandle.with(`The input receipt handle "%s" is not a valid receipt handle.`, given)
}
