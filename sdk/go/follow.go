package flotilla

import (
	"context"
	"errors"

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
	defer loop.finish()
	ask := func(wait *durationpb.Duration) (reply *Res, err error) {
		err = c.persist(ctx, awaitMax, loop, func(ctx context.Context) (err error) {
			if reply, err = readState[Req, Res, ReqPtr, ResPtr](ctx, c, request(wait), wait != nil, call); err != nil {
				wait = nil // detect recovery immediately
			}
			return err
		})
		return reply, err
	}
	namespace := namespaceOf(request(nil))
	c.streamsTo(c.endpoints.serving(namespace)) // probe now, so the result is ready for the first wait
	reply, err := ask(nil)
	if err != nil {
		return err
	}
	for visit(reply) {
		waitRequest, err := anypb.New(ReqPtr(request(nil)))
		if err != nil {
			return err
		}
		packed, err := c.waits.await(ctx, namespace, waitRequest)
		switch {
		case errors.Is(err, errNoStream):
			reply, err = ask(durationpb.New(awaitFor))
		case err == nil && packed == nil:
			reply, err = ask(nil)
		case err == nil:
			reply = new(Res)
			err = packed.UnmarshalTo(ResPtr(reply))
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
