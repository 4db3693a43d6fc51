package flotilla

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
)

// A message is a pointer to a message of the API.
type message[M any] interface {
	*M
	proto.Message
}

// follow visits something of the server's that changes, such as who leads, and then each change of it, over any outage,
// until visit wants no more (then it returns nil), the context ends, or it can never succeed, which lasts knows. request says
// which state the caller has already, and for how long a call of its own waits for another; visit may be called with what it has.
func follow[Req, Res any, Question message[Req], Answer message[Res]](
	ctx context.Context, c *Client, lasts *lasting, request func(wait *durationpb.Duration) *Req, call func(context.Context, *Req) (*Res, error), visit func(*Res) bool,
) error {
	defer lasts.over()
	ask := func(wait *durationpb.Duration) (answer *Res, err error) {
		err = c.persist(ctx, awaitMax, lasts, func(ctx context.Context) (err error) {
			if answer, err = readAgain(ctx, c, request(wait), call); err != nil {
				wait = nil // so that it is known at once when it works again
			}
			return err
		})
		return answer, err
	}
	c.streamsTo(c.endpoints.present()) // it is known by the time that there is something to wait for
	answer, err := ask(nil)
	if err != nil {
		return err
	}
	for visit(answer) {
		question, err := anypb.New(Question(request(nil)))
		if err != nil {
			return err
		}
		packed, err := c.waits.await(ctx, question)
		switch {
		case errors.Is(err, errNoStream):
			answer, err = ask(durationpb.New(awaitFor))
		case err == nil && packed == nil:
			answer, err = ask(nil)
		case err == nil:
			answer = new(Res)
			err = packed.UnmarshalTo(Answer(answer))
		default:
			if pause, again := lasts.goesOn(err); again && c.rest(ctx, pause) {
				answer, err = ask(nil)
			}
		}
		if err != nil {
			return c.stopped(ctx, err)
		}
	}
	return nil
}

// followVersions is follow where the states have numbers: none is visited twice in a row.
func followVersions[Req, Res any, Question message[Req], Answer interface {
	message[Res]
	GetVersion() uint64
}](
	ctx context.Context, c *Client, lasts *lasting, request func(known *uint64, wait *durationpb.Duration) *Req,
	call func(context.Context, *Req) (*Res, error), visit func(*Res) bool,
) error {
	var known *uint64
	return follow[Req, Res, Question, Answer](ctx, c, lasts, func(wait *durationpb.Duration) *Req { return request(known, wait) }, call, func(response *Res) bool {
		version := Answer(response).GetVersion()
		if known != nil && *known == version {
			return true
		}
		known = &version
		return visit(response)
	})
}
