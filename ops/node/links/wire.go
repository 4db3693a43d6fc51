package links

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// Each message on a link connection is preceded by its length, in big-endian order.
const (
	lengthBytes     = 4
	messageBytesMax = 256 << 10
)

// call sends a request and reads the response. It closes conn if ctx is done first.
func call(ctx context.Context, conn net.Conn, request *internalv1.LinkMessage) (response *internalv1.LinkMessage, err error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	if err = write(conn, request); err == nil {
		response, err = read(conn)
	}
	if !stop() {
		return nil, context.Cause(ctx)
	}
	return response, err
}

func write(w io.Writer, message *internalv1.LinkMessage) error {
	b, err := proto.MarshalOptions{}.MarshalAppend(make([]byte, lengthBytes), message)
	if err != nil {
		return err
	}
	binary.BigEndian.PutUint32(b, uint32(len(b)-lengthBytes))
	_, err = w.Write(b)
	return err
}

// read never reads past the message, because a tunnel's bytes may follow.
func read(r io.Reader) (*internalv1.LinkMessage, error) {
	var length [lengthBytes]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(length[:])
	if size > messageBytesMax {
		return nil, fmt.Errorf("a link message of %d bytes exceeds the limit of %d", size, messageBytesMax)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, err
	}
	message := &internalv1.LinkMessage{}
	return message, proto.Unmarshal(b, message)
}
