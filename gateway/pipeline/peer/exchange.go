package peer

import (
	"context"
	"errors"
	"io"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/internal/gather"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// timeoutMax caps the timeout that another node can request for an operation.
const timeoutMax = 5 * time.Minute

type exchangeStream = grpc.BidiStreamingServer[internalv1.ExchangeRequest, internalv1.ExchangeResponse]

// exchange is the server side of a stream on which another node sends operations.
type exchange struct {
	*Server
	ctx     context.Context //nolint:containedctx // the stream's context
	answers *answers
	short   *gather.Gatherer[readKey, *asked]
	long    *gather.Gatherer[readKey, *asked]
	command internalv1.Command // a decoding buffer that checkCommand reuses
}

// Exchange implements PeerService.
func (s *Server) Exchange(stream exchangeStream) error {
	if err := s.admit(stream.Context()); err != nil {
		return err
	}
	s.metrics.streams.Inc()
	defer s.metrics.streams.Dec()

	// The client waits for this header before it sends any operations.
	if err := stream.SendHeader(metadata.MD{}); err != nil {
		return err
	}

	ctx, cancel := context.WithCancelCause(stream.Context())
	x := &exchange{
		Server: s, ctx: ctx, answers: newAnswers(),
		short: gather.New[readKey, *asked](shortReadersMax, messageOperations).
			WithSlowWorkers(slowReadAfter, slowReadersMax).WithOverlap(s.readOverlap),
		long: gather.New[readKey, *asked](longReadersMax, 1),
	}
	defer cancel(nil)
	ended := context.AfterFunc(ctx, func() { x.answers.End(context.Cause(ctx)) })
	defer ended()

	received := make(chan error, 1)
	go func() { // this goroutine exits when the stream ends
		err := x.receive(stream)
		if !errors.Is(err, io.EOF) {
			cancel(err)
		}
		x.answers.drain(ctx)
		received <- err
	}()
	go func() {
		select {
		case <-s.stopping:
			x.answers.say(true)
		case <-ctx.Done():
		}
	}()

	if err := x.answers.send(stream.Send); err != nil {
		return err
	}
	if err := <-received; !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// receive reads operations from the stream and starts them. An empty message is a ping, and gets a heartbeat in response.
func (x *exchange) receive(stream exchangeStream) (err error) {
	defer intercept.Recovered(&err)
	for {
		if err := x.answers.awaitCapacity(x.ctx); err != nil {
			return err
		}
		message, err := stream.Recv()
		if err != nil {
			return err
		}
		if len(message.GetOperations()) == 0 {
			x.answers.say(false)
		}
		now := time.Now()
		for _, op := range message.GetOperations() {
			timeout := time.Duration(min(op.GetTimeoutMs(), uint64(timeoutMax.Milliseconds()))) * time.Millisecond
			if op.GetQueries() != nil {
				x.ask(op, now.Add(timeout))
			} else {
				x.submit(op, now.Add(timeout))
			}
		}
	}
}

// submit validates a forwarded command and submits it to the local shard.
func (x *exchange) submit(op *internalv1.PeerOperation, deadline time.Time) {
	x.metrics.commands.Inc()
	id, bytes := op.GetId(), len(op.GetCommand())
	x.answers.Begin(1, bytes)
	call := &shards.Call{
		Tenant: tenancy.TenantID(op.GetTenant()), Weight: int(op.GetWeight()), Command: op.GetCommand(), FreesSpace: op.GetFreesSpace(),
		Deadline: deadline, RewriteRate: op.GetRewriteRate(),
	}

	var span trace.Span
	var submitted shards.Moment
	if parents := op.GetTraceParents(); len(parents) > 0 {
		span = x.trace(x.ctx, parents[0], "propose", op.GetShardId())
		submitted = shards.Now()
	}
	answer := func(r machine.Result) {
		traces.Logged(span, call, submitted)
		traces.End(span, r.Err)
		a := &internalv1.PeerAnswer{Id: id, RewrittenBytes: uint64(r.RewrittenBytes), WorkUnits: uint64(r.Units)}
		encodeAnswer(a, r.Response, r.Err)
		x.answers.add(a, 1, bytes)
	}

	if err := checkCommand(op.GetCommand(), &x.command); err != nil {
		x.metrics.malformed.Inc()
		answer(machine.Result{Err: err})
		return
	}
	call.Done = answer
	if err := x.cfg.Local.Submit(shards.ShardID(op.GetShardId()), call); err != nil {
		answer(machine.Result{Err: err})
	}
}

// checkCommand verifies that a command is well formed and of a kind that other nodes may forward. A malformed command would halt
// every replica of the shard. It overwrites decoded.
func checkCommand(command []byte, decoded *internalv1.Command) error {
	decoded.Reset()
	if err := wire.Unmarshal(command, decoded); err != nil {
		return &mvcc.InvalidError{Field: "command", Message: "is malformed"}
	}
	switch op := decoded.GetOperation().(type) {
	case *internalv1.Command_Put, *internalv1.Command_Delete, *internalv1.Command_Txn, *internalv1.Command_Compact,
		*internalv1.Command_GrantLease, *internalv1.Command_KeepAlive, *internalv1.Command_RevokeLease,
		*internalv1.Command_DropNamespaceSlice, *internalv1.Command_MoveNamespace, *internalv1.Command_SetMark, *internalv1.Command_HashRows,
		*internalv1.Command_ReleaseNamespace:
		return nil
	case *internalv1.Command_Call:
		return machine.CheckCall(op.Call, false)
	default:
		return &mvcc.InvalidError{Field: "command", Message: "cannot be forwarded by another node"}
	}
}
