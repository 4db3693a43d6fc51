package verify

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// answerMax is how long a call may take that does not wait, before another node is asked.
	answerMax = 3 * time.Second
	// waitMax is for how long one call waits for a lock: longer than any run lasts, so that who is
	// not woken is noticed.
	waitMax = time.Hour
)

// lineClient takes locks and leaderships call by call, as programs do without the Go client. It asks
// again, with the same request id, until it has learnt what became of a call.
type lineClient struct {
	namespace string
	locks     []flotillav1connect.LockServiceClient // of each node
	elections []flotillav1connect.ElectionServiceClient
	present   atomic.Int64 // which node is asked
	ids       string       // what its request ids begin with
	made      atomic.Int64
	// awaits counts the calls that wait.
	awaits atomic.Int64
}

func newLineClient(t *Target, client *http.Client, first int, namespace string) *lineClient {
	key := connect.WithInterceptors(connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
		return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
			req.Header().Set("Authorization", "Bearer "+t.cfg.APIKey)
			return next(ctx, req)
		}
	}))
	l := &lineClient{namespace: namespace, ids: strconv.Itoa(first) + "-"}
	for _, url := range t.urls(first) {
		l.locks = append(l.locks, flotillav1connect.NewLockServiceClient(client, url, key))
		l.elections = append(l.elections, flotillav1connect.NewElectionServiceClient(client, url, key))
	}
	return l
}

func (l *lineClient) requestID() string { return l.ids + strconv.FormatInt(l.made.Add(1), 10) }

// join takes a place in the line, or waits for so long to hold. ok is false if it has got neither, or the
// lease has ended.
func (l *lineClient) join(ctx context.Context, in lineInput, lease int64, long time.Duration) (out lineOutput, ok bool, err error) {
	var wait *durationpb.Duration
	if long > 0 {
		wait = durationpb.New(long)
	}
	id := l.requestID()
	reason, err := l.ask(ctx, long+answerMax, func(ctx context.Context, node int) error {
		var answer interface {
			GetToken() uint64
			GetWaiting() bool
			GetAhead() uint32
		}
		var err error
		if in.kind == Election {
			answer, err = l.elections[node].Campaign(ctx, &flotillav1.CampaignRequest{
				Namespace: l.namespace, RequestId: id, Name: in.name, Lease: lease, Value: []byte(strconv.Itoa(in.value)), Wait: wait, LineUp: wait == nil,
			})
		} else {
			req := &flotillav1.AcquireLockRequest{Namespace: l.namespace, RequestId: id, Name: in.name, Lease: lease, Wait: wait, LineUp: wait == nil}
			req.Shared = in.kind == Shared && !in.alone
			if in.kind == Counted {
				req.Permits = permits
			}
			answer, err = l.locks[node].AcquireLock(ctx, req)
		}
		if err != nil {
			return err
		}
		out = lineOutput{token: answer.GetToken(), where: holding, ahead: int(answer.GetAhead())}
		if answer.GetWaiting() {
			out.where = waiting
		}
		return nil
	})
	return out, reason == 0, err
}

// await waits for so long until a token holds.
func (l *lineClient) await(ctx context.Context, in lineInput, token uint64, long time.Duration) (where, error) {
	var answer interface{ GetWaiting() bool }
	reason, err := l.ask(ctx, long+answerMax, func(ctx context.Context, node int) (err error) {
		l.awaits.Add(1)
		if in.kind == Election {
			answer, err = l.elections[node].AwaitLeadership(ctx, &flotillav1.AwaitLeadershipRequest{
				Namespace: l.namespace, Name: in.name, Token: token, Wait: durationpb.New(long),
			})
			return err
		}
		answer, err = l.locks[node].AwaitLock(ctx, &flotillav1.AwaitLockRequest{
			Namespace: l.namespace, Name: in.name, Token: token, Wait: durationpb.New(long),
		})
		return err
	})
	switch {
	case err != nil:
		return untold, err
	case reason != 0:
		return gone, nil
	case answer.GetWaiting():
		return waiting, nil
	default:
		return holding, nil
	}
}

// leave gives a token back; done is false if it had nothing any more.
func (l *lineClient) leave(ctx context.Context, in lineInput, token uint64) (done bool, err error) {
	id := l.requestID()
	reason, err := l.ask(ctx, answerMax, func(ctx context.Context, node int) (err error) {
		if in.kind == Election {
			_, err = l.elections[node].Resign(ctx, &flotillav1.ResignRequest{Namespace: l.namespace, RequestId: id, Name: in.name, Token: token})
			return err
		}
		_, err = l.locks[node].ReleaseLock(ctx, &flotillav1.ReleaseLockRequest{Namespace: l.namespace, RequestId: id, Name: in.name, Token: token})
		return err
	})
	return reason == 0, err
}

// proclaim changes the value of a candidate.
func (l *lineClient) proclaim(ctx context.Context, in lineInput, token uint64) (done bool, err error) {
	id := l.requestID()
	reason, err := l.ask(ctx, answerMax, func(ctx context.Context, node int) error {
		_, err := l.elections[node].Proclaim(ctx, &flotillav1.ProclaimRequest{
			Namespace: l.namespace, RequestId: id, Name: in.name, Token: token, Value: []byte(strconv.Itoa(in.value)),
		})
		return err
	})
	return reason == 0, err
}

// ask makes a call of one node after the other until one answers. The reason is why it has refused: the
// token is stale, there is no such lease, or others hold what the caller would wait for no longer.
func (l *lineClient) ask(ctx context.Context, long time.Duration, call func(ctx context.Context, node int) error) (flotillav1.Reason, error) {
	for {
		asked := l.present.Load()
		attempt, cancel := context.WithTimeout(ctx, long)
		err := call(attempt, int(asked)%len(l.locks))
		cancel()
		switch reason := reasonOf(err); {
		case err == nil:
			return 0, nil
		case ctx.Err() != nil:
			return 0, ctx.Err()
		case reason == flotillav1.Reason_REASON_FENCING_TOKEN_STALE, reason == flotillav1.Reason_REASON_LEASE_NOT_FOUND,
			reason == flotillav1.Reason_REASON_LOCK_HELD:
			return reason, nil
		case !passes(err):
			return 0, fmt.Errorf("%s: %w", reason, err)
		}
		l.present.CompareAndSwap(asked, asked+1)
		pause := 20 * time.Millisecond
		if connect.CodeOf(err) == connect.CodeResourceExhausted {
			pause = 250 * time.Millisecond
		}
		wait(ctx, pause)
	}
}

func reasonOf(err error) flotillav1.Reason {
	var refused *connect.Error
	if !errors.As(err, &refused) {
		return 0
	}
	for _, d := range refused.Details() {
		value, err := d.Value()
		if info, ok := value.(*flotillav1.ErrorInfo); ok && err == nil {
			return info.GetReason()
		}
	}
	return 0
}

// passes is whether an error comes of what the nodes suffer.
func passes(err error) bool {
	code := connect.CodeOf(err)
	if told, ok := errors.AsType[*flotilla.Error](err); ok {
		code = told.Code
	}
	switch code {
	case connect.CodeInvalidArgument, connect.CodeFailedPrecondition, connect.CodeNotFound, connect.CodeAlreadyExists,
		connect.CodePermissionDenied, connect.CodeUnauthenticated, connect.CodeUnimplemented, connect.CodeInternal:
		return false
	default:
		return true
	}
}
