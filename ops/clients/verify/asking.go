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

	"github.com/flotillakv/flotilla/internal/pacing"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// callTimeout is how long a non-blocking call may take before the client tries another node.
	callTimeout = 3 * time.Second
	// waitMax limits how long a caller waits for a lock. It is longer than any run, so that a missed wakeup shows up as a
	// caller that never finishes.
	waitMax = time.Hour
)

// lineClient uses locks and elections through raw RPCs, without the Go SDK. It retries each call with the same request ID until
// it knows the outcome.
type lineClient struct {
	namespace string
	locks     []flotillav1connect.LockServiceClient // one per node
	elections []flotillav1connect.ElectionServiceClient
	present   atomic.Int64 // selects the node that calls currently go to
	ids       string       // the request ID prefix
	made      atomic.Int64
	// awaits counts the blocking calls.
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

// join requests a lock or leadership. If the given duration is 0, it only enters the wait queue and returns at once.
// Otherwise, it waits up to that duration to acquire the lock. It returns false if the wait timed out or the lease is gone.
func (l *lineClient) join(ctx context.Context, in lineInput, lease int64, long time.Duration) (out lineOutput, ok bool, err error) {
	var wait *durationpb.Duration
	if long > 0 {
		wait = durationpb.New(long)
	}

	id := l.requestID()
	reason, err := l.ask(ctx, long+callTimeout, func(ctx context.Context, node int) error {
		var resp interface {
			GetToken() uint64
			GetWaiting() bool
			GetAhead() uint32
		}
		var err error
		if in.kind == Election {
			resp, err = l.elections[node].Campaign(ctx, &flotillav1.CampaignRequest{
				Namespace: l.namespace, RequestId: id, Name: in.name, Lease: lease, Value: []byte(strconv.Itoa(in.value)), Wait: wait, LineUp: wait == nil,
			})
		} else {
			req := &flotillav1.AcquireLockRequest{Namespace: l.namespace, RequestId: id, Name: in.name, Lease: lease, Wait: wait, LineUp: wait == nil}
			req.Shared = in.kind == Shared && !in.alone
			if in.kind == Counted {
				req.Permits = permits
			}
			resp, err = l.locks[node].AcquireLock(ctx, req)
		}
		if err != nil {
			return err
		}
		out = lineOutput{token: resp.GetToken(), where: holding, ahead: int(resp.GetAhead())}
		if resp.GetWaiting() {
			out.where = waiting
		}
		return nil
	})
	return out, reason == 0, err
}

// await waits, for at most the given duration, until the claim with the given token is granted.
func (l *lineClient) await(ctx context.Context, in lineInput, token uint64, long time.Duration) (where, error) {
	var resp interface{ GetWaiting() bool }
	reason, err := l.ask(ctx, long+callTimeout, func(ctx context.Context, node int) (err error) {
		l.awaits.Add(1)
		if in.kind == Election {
			resp, err = l.elections[node].AwaitLeadership(ctx, &flotillav1.AwaitLeadershipRequest{
				Namespace: l.namespace, Name: in.name, Token: token, Wait: durationpb.New(long),
			})
			return err
		}
		resp, err = l.locks[node].AwaitLock(ctx, &flotillav1.AwaitLockRequest{
			Namespace: l.namespace, Name: in.name, Token: token, Wait: durationpb.New(long),
		})
		return err
	})

	switch {
	case err != nil:
		return untold, err
	case reason != 0:
		return gone, nil
	case resp.GetWaiting():
		return waiting, nil
	default:
		return holding, nil
	}
}

// leave releases the claim with the given token. It returns false if the claim was already gone.
func (l *lineClient) leave(ctx context.Context, in lineInput, token uint64) (done bool, err error) {
	id := l.requestID()
	reason, err := l.ask(ctx, callTimeout, func(ctx context.Context, node int) (err error) {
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
	reason, err := l.ask(ctx, callTimeout, func(ctx context.Context, node int) error {
		_, err := l.elections[node].Proclaim(ctx, &flotillav1.ProclaimRequest{
			Namespace: l.namespace, RequestId: id, Name: in.name, Token: token, Value: []byte(strconv.Itoa(in.value)),
		})
		return err
	})
	return reason == 0, err
}

// ask makes a call, and retries it on the next node until a node responds. If the call is rejected for an expected reason, ask
// returns that reason instead of an error. The expected reasons are a stale token, an unknown lease, and a wait that timed out.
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
		case !isTransient(err):
			return 0, fmt.Errorf("%s: %w", reason, err)
		}
		l.present.CompareAndSwap(asked, asked+1)
		pause := 20 * time.Millisecond
		if connect.CodeOf(err) == connect.CodeResourceExhausted {
			pause = 250 * time.Millisecond
		}
		pacing.Sleep(ctx, pause)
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

// isTransient reports whether a node fault could explain an error.
func isTransient(err error) bool {
	code := connect.CodeOf(err)
	if apiErr, ok := errors.AsType[*flotilla.Error](err); ok {
		code = apiErr.Code
	}
	switch code {
	case connect.CodeInvalidArgument, connect.CodeFailedPrecondition, connect.CodeNotFound, connect.CodeAlreadyExists,
		connect.CodePermissionDenied, connect.CodeUnauthenticated, connect.CodeUnimplemented, connect.CodeInternal:
		return false
	default:
		return true
	}
}
