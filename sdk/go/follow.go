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
func follow[Req, Res any, Question message[Req], Answer message[Res]](
	ctx context.Context, c *Client, lasts *lasting, request func(wait *durationpb.Duration) *Req, call func(context.Context, *Req) (*Res, error), visit func(*Res) bool,
) error {
	defer lasts.over()
	ask := func(wait *durationpb.Duration) (answer *Res, err error) {
		err = c.persist(ctx, awaitMax, lasts, func(ctx context.Context) (err error) {
			if answer, err = readAgain(ctx, c, request(wait), call); err != nil {
				wait = nil // detect recovery immediately
			}
			return err
		})
		return answer, err
	}
	c.streamsTo(c.endpoints.present()) // probe now, so the result is ready for the first wait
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

// followVersions is like follow for versioned state, and skips repeated versions.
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
