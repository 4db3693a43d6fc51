package flotilla

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
)

// A message is a pointer to a protobuf message.
type message[M any] interface {
	*M
	proto.Message
}

// follow calls visit with some server state, such as a leader, initially and after each change. It returns nil
// when visit returns false, and an error when ctx is done or the retry loop gives up. request builds a query
// from the last known state and a long-poll duration. visit may see the same state twice.
func follow[Req, Res any, ReqPtr message[Req], ResPtr message[Res]](
	ctx context.Context, c *Client, loop *retryLoop, request func(wait *durationpb.Duration) *Req, call func(context.Context, *Req) (*Res, error), visit func(*Res) bool,
) error {
	return followPushed[Req, Res, ReqPtr, ResPtr](ctx, c, loop, request, call, false, func(reply *Res, _ bool) bool { return visit(reply) })
}

// followPushed is like follow. If push is true, the server may send further changes without being asked. superseded is true if the
// next of those has already arrived.
func followPushed[Req, Res any, ReqPtr message[Req], ResPtr message[Res]](
	ctx context.Context, c *Client, loop *retryLoop, request func(wait *durationpb.Duration) *Req, call func(context.Context, *Req) (*Res, error),
	push bool, visit func(reply *Res, superseded bool) bool,
) error {
	defer loop.finish()
	ask := func(wait *durationpb.Duration) (reply *Res, err error) {
		err = c.persist(ctx, awaitMax, loop, func(ctx context.Context) (err error) {
			if reply, err = readState[Req, Res, ReqPtr, ResPtr](ctx, c, request(wait), wait != nil, call); err != nil {
				wait = nil // detect recovery immediately
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		return reply, decompress(ResPtr(reply))
	}
	unpack := func(packed *anypb.Any) (*Res, error) {
		reply := new(Res)
		if err := packed.UnmarshalTo(ResPtr(reply)); err != nil {
			return nil, err
		}
		return reply, decompress(ResPtr(reply))
	}
	var pushed resultHandler
	if push {
		pushed = func(packed *anypb.Any, superseded bool) error {
			reply, err := unpack(packed)
			if err == nil && !visit(reply, superseded) {
				return errEnough
			}
			return err
		}
	}
	namespace := namespaceOf(request(nil))
	c.streamsTo(c.endpoints.serving(namespace)) // probe now, so the result is ready for the first wait
	reply, err := ask(nil)
	if err != nil {
		return err
	}
	for visit(reply, false) {
		reply = nil // a whole list must not stay in memory while its differences arrive
		packed, err := c.waits.awaitPushed(ctx, namespace, func() (*anypb.Any, error) { return anypb.New(ReqPtr(request(nil))) }, pushed)
		switch {
		case errors.Is(err, errEnough):
			return nil
		case errors.Is(err, errNoStream):
			reply, err = ask(durationpb.New(awaitFor))
		case err == nil && packed == nil:
			reply, err = ask(nil)
		case err == nil:
			reply, err = unpack(packed)
		default:
			if pause, again := loop.shouldRetry(err); again && c.backOff(ctx, pause) {
				reply, err = ask(nil)
			}
		}
		if err != nil {
			return c.stopped(ctx, err)
		}
	}
	return nil
}

// errEnough ends a wait whose caller wants no further results.
var errEnough = errors.New("the caller has stopped following")

// decompress replaces a response that holds a compressed response by that response.
func decompress(response proto.Message) error {
	holder, ok := response.(interface{ GetCompressed() []byte })
	if !ok || len(holder.GetCompressed()) == 0 {
		return nil
	}
	reader, err := gzip.NewReader(bytes.NewReader(holder.GetCompressed()))
	var encoded []byte
	if err == nil {
		encoded, err = io.ReadAll(io.LimitReader(reader, responseBytesMax))
	}
	if err != nil {
		return fmt.Errorf("decompress a response: %w", err)
	}
	return proto.Unmarshal(encoded, response)
}

// separateReadsMax is how many waits can read their state with calls of their own at the same time.
const separateReadsMax = 2

// readState makes the read or long poll that precedes or replaces a wait on the stream. In a burst, the reads are pipelined,
// because separate calls would open many connections.
func readState[Req, Res any, ReqPtr message[Req], ResPtr message[Res]](
	ctx context.Context, c *Client, req *Req, longPoll bool, call func(context.Context, *Req) (*Res, error),
) (*Res, error) {
	if !longPoll {
		defer c.waits.reads.Add(-1)
		if c.waits.reads.Add(1) > separateReadsMax {
			response := new(Res)
			if err := c.operate(ctx, namespaceOf(req), ReqPtr(req), ResPtr(response)); !errors.Is(err, ErrTooLarge) {
				return response, err
			}
		}
	}
	return readWithRetry(ctx, c, req, call)
}

// followVersions is like follow for versioned state, and skips repeated versions.
func followVersions[Req, Res any, ReqPtr message[Req], ResPtr interface {
	message[Res]
	GetVersion() uint64
}](
	ctx context.Context, c *Client, loop *retryLoop, request func(known *uint64, wait *durationpb.Duration) *Req,
	call func(context.Context, *Req) (*Res, error), visit func(*Res) bool,
) error {
	var known *uint64
	return follow[Req, Res, ReqPtr, ResPtr](ctx, c, loop, func(wait *durationpb.Duration) *Req { return request(known, wait) }, call, func(response *Res) bool {
		version := ResPtr(response).GetVersion()
		if known != nil && *known == version {
			return true
		}
		known = &version
		return visit(response)
	})
}
