package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/flotillakv/flotilla/internal/network/nodetls"
)

// A connection starts with a hello from the dialing node, and an answer from the accepting node. Numbers are big-endian. Each
// checksum is the CRC-32C of all preceding bytes. The magic and the version have the same offsets in all protocol versions.
//
//	hello     0  8  magic "flotraft"
//	          8  2  version
//	         10  1  kind of the connection: 1 messages, 2 a snapshot, 3 a link connection
//	         11  1  c, 1 to 64
//	         12  1  f, 1 to 64
//	         13  1  t, 1 to 64
//	         14  c  cluster ID
//	       14+c  f  ID of the dialing node
//	     14+c+f  t  ID of the node that it expects to reach
//	   14+c+f+t  4  checksum
//
//	answer    0  8  magic
//	          8  2  version of the accepting node
//	         10  1  verdict
//	         11  1  n
//	         12  n  explanation, if the hello is rejected
//	       12+n  4  checksum
const (
	magic   = "flotraft"
	version = 1

	helloHeadBytes  = 14
	answerHeadBytes = 12
	checksumBytes   = 4
	idBytesMax      = 64
	helloBytesMax   = helloHeadBytes + 3*idBytesMax + checksumBytes
	wordsBytesMax   = 255
)

// kind is the type of traffic on a connection.
type kind byte

const (
	kindMessages kind = 1
	kindSnapshot kind = 2
	kindLink     kind = 3
)

func (k kind) String() string {
	switch k {
	case kindMessages:
		return "messages"
	case kindSnapshot:
		return "snapshot"
	case kindLink:
		return "link"
	}
	return fmt.Sprintf("kind %d", byte(k))
}

// verdict is the accepting node's decision about a hello.
type verdict byte

const (
	welcome verdict = iota
	otherVersion
	otherCluster
	otherNode
	unknownKind
)

// hello is the first handshake message. It identifies the dialing node and the node that it expects to reach.
type hello struct {
	kind              kind
	cluster, from, to string
}

// answer is the response to a hello.
type answer struct {
	verdict verdict
	words   string
}

var (
	errNoMagic  = errors.New("it does not speak the protocol of the Raft port")
	errChecksum = errors.New("checksum mismatch")
	errIDLength = errors.New("invalid ID length")
)

// versionError reports that the peer uses a different version of the handshake protocol.
type versionError struct{ theirs uint16 }

func (e *versionError) Error() string {
	return fmt.Sprintf("it speaks version %d of the Raft port's protocol, and this node version %d", e.theirs, version)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli) //nolint:gochecknoglobals // a table of constants

// encode returns the wire format.
func (h hello) encode() []byte {
	b := newHead(byte(h.kind))
	b = append(b, byte(len(h.cluster)), byte(len(h.from)), byte(len(h.to)))
	b = append(b, h.cluster...)
	b = append(b, h.from...)
	b = append(b, h.to...)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// readHello reads and validates a hello. It never consumes any bytes that follow the hello.
func readHello(r io.Reader) (hello, error) {
	b := make([]byte, helloBytesMax)
	if err := readHead(r, b[:helloHeadBytes]); err != nil {
		return hello{}, err
	}
	c, f, t := int(b[11]), int(b[12]), int(b[13])
	for _, n := range []int{c, f, t} {
		if n == 0 || n > idBytesMax {
			return hello{}, errIDLength
		}
	}
	b = b[:helloHeadBytes+c+f+t+checksumBytes]
	if err := readChecked(r, b, helloHeadBytes); err != nil {
		return hello{}, err
	}
	ids := string(b[helloHeadBytes:])
	return hello{kind: kind(b[10]), cluster: ids[:c], from: ids[c : c+f], to: ids[c+f : c+f+t]}, nil
}

// encode returns the wire format, truncating long text.
func (a answer) encode() []byte {
	words := a.words[:min(len(a.words), wordsBytesMax)]
	b := newHead(byte(a.verdict))
	b = append(b, byte(len(words)))
	b = append(b, words...)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// readAnswer reads and validates the response to a hello. It never consumes any bytes that follow the response.
func readAnswer(r io.Reader) (answer, error) {
	b := make([]byte, answerHeadBytes+wordsBytesMax+checksumBytes)
	err := readHead(r, b[:answerHeadBytes])
	if err != nil {
		return answer{}, err
	}
	n := int(b[11])
	b = b[:answerHeadBytes+n+checksumBytes]
	if err := readChecked(r, b, answerHeadBytes); err != nil {
		return answer{}, err
	}
	return answer{verdict: verdict(b[10]), words: string(b[answerHeadBytes : answerHeadBytes+n])}, nil
}

func newHead(what byte) []byte {
	b := binary.BigEndian.AppendUint16([]byte(magic), version)
	return append(b, what)
}

// StartsHandshake reads the first bytes of an incoming connection, and reports whether they can be a node's, with or without TLS.
func StartsHandshake(conn io.Reader) bool {
	first := make([]byte, len(magic))
	_, err := io.ReadFull(conn, first)
	return err == nil && (first[0] == nodetls.HandshakeRecord || string(first) == magic)
}

// readHead fills b, and checks the magic and the version at its start.
func readHead(r io.Reader, b []byte) error {
	if _, err := io.ReadFull(r, b); err != nil {
		return err
	}
	if !bytes.Equal(b[:len(magic)], []byte(magic)) {
		return errNoMagic
	}
	if theirs := binary.BigEndian.Uint16(b[len(magic):]); theirs != version {
		return &versionError{theirs: theirs}
	}
	return nil
}

// readChecked fills b[read:], and verifies the checksum at the end of b.
func readChecked(r io.Reader, b []byte, read int) error {
	if _, err := io.ReadFull(r, b[read:]); err != nil {
		return err
	}
	body := b[:len(b)-checksumBytes]
	if binary.BigEndian.Uint32(b[len(body):]) != crc32.Checksum(body, castagnoli) {
		return errChecksum
	}
	return nil
}
