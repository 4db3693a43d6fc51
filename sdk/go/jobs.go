package flotilla

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/sdk/go/internal/jsonvalue"
)

// JobArgs is implemented by a JSON-serializable struct that holds a job's arguments.
//
//	type Welcome struct {
//		Address string `json:"address"`
//	}
//
//	func (Welcome) Kind() string { return "welcome" }
type JobArgs interface {
	// Kind identifies the job type. It must not depend on the arguments, or change while such jobs are queued.
	Kind() string
}

// kindAttribute names the job type. Any client can send a job by setting it on a message with a JSON body.
const kindAttribute = "kind"

// SendJob sends a message with args as its JSON body and the job type in its "kind" attribute.
//
//	_, err := ns.Queue("mails").SendJob(ctx, Welcome{Address: "ada@example.com"}, nil)
func (q *Queue) SendJob(ctx context.Context, args JobArgs, opts *SendOptions) (*SendResult, error) {
	message, err := NewJob(args, opts)
	if err != nil {
		return nil, err
	}
	return q.Send(ctx, message.Body, &message.SendOptions)
}

// PutJob is like Put for a schedule that sends a typed job. The job replaces the schedule's Body.
func (s *Schedules) PutJob(ctx context.Context, schedule Schedule, args JobArgs) (next time.Time, err error) {
	message, err := NewJob(args, &SendOptions{Attributes: schedule.Attributes})
	if err != nil {
		return time.Time{}, err
	}
	schedule.Body, schedule.Attributes = message.Body, message.Attributes
	return s.Put(ctx, schedule)
}

// NewJob encodes a job as a message, for SendAll and transactions.
func NewJob(args JobArgs, opts *SendOptions) (NewMessage, error) {
	body, err := jsonvalue.Encode(args)
	if err != nil {
		return NewMessage{}, invalid("args", fmt.Sprintf("cannot encode job kind %q as JSON: %v", args.Kind(), err))
	}
	message := NewMessage{Body: body, SendOptions: *orZero(opts)}
	message.Attributes = maps.Clone(message.Attributes)
	if message.Attributes == nil {
		message.Attributes = make(map[string]string)
	}
	message.Attributes[kindAttribute] = args.Kind()
	return message, nil
}

// A Job is a received message with decoded arguments.
type Job[A JobArgs] struct {
	// Message is the underlying message.
	*Message
	// Args contains the decoded arguments.
	Args A
}

// Jobs routes jobs to handlers by kind. The zero value is ready to use. It is safe for concurrent use.
//
//	var jobs flotilla.Jobs
//	flotilla.HandleJob(&jobs, func(ctx context.Context, job *flotilla.Job[Welcome]) error {
//		return mailer.Welcome(ctx, job.Args.Address)
//	})
//	err := ns.Queue("mails").Consume(ctx, jobs.Handle, nil)
type Jobs struct {
	mu       sync.RWMutex
	handlers map[string]func(context.Context, *Message) error
}

// HandleJob registers the handler for a job kind, replacing any previous handler.
func HandleJob[A JobArgs](jobs *Jobs, do func(context.Context, *Job[A]) error) {
	kind := kindOf[A]()
	jobs.mu.Lock()
	defer jobs.mu.Unlock()
	if jobs.handlers == nil {
		jobs.handlers = make(map[string]func(context.Context, *Message) error)
	}
	jobs.handlers[kind] = func(ctx context.Context, m *Message) error {
		job := &Job[A]{Message: m}
		if err := jsonvalue.Decode(m.Body, &job.Args); err != nil {
			return Permanent(fmt.Errorf("flotilla: cannot decode the arguments of job kind %q: %w", kind, err))
		}
		return do(ctx, job)
	}
}

// HandleJobResult is like HandleJob for a handler that returns a result, which is stored as JSON. See JobResult and
// Message.SetResult. The job is dead-lettered if the result is too large or cannot be encoded.
func HandleJobResult[A JobArgs, R any](jobs *Jobs, do func(context.Context, *Job[A]) (R, error)) {
	HandleJob(jobs, func(ctx context.Context, job *Job[A]) error {
		result, err := do(ctx, job)
		if err != nil {
			return err
		}
		encoded, err := jsonvalue.Encode(result)
		if err != nil {
			return Permanent(fmt.Errorf("flotilla: cannot encode the result of job kind %q as JSON: %w", kindOf[A](), err))
		}
		return job.SetResult(encoded)
	})
}

// kindOf returns the job kind of A, which may be a pointer type.
func kindOf[A JobArgs]() string {
	var args A
	if of := reflect.TypeFor[A](); of.Kind() == reflect.Pointer {
		args, _ = reflect.TypeAssert[A](reflect.New(of.Elem()))
	}
	return args.Kind()
}

// Handle runs a job's handler. Pass it to Consume or NewPushHandler.
// A job of an unknown kind is retried, because a newer worker may support it.
// A job with undecodable arguments is dead-lettered immediately.
func (j *Jobs) Handle(ctx context.Context, m *Message) error {
	kind := m.Attributes[kindAttribute]
	j.mu.RLock()
	do, kinds := j.handlers[kind], slices.Sorted(maps.Keys(j.handlers))
	j.mu.RUnlock()
	if do == nil {
		return fmt.Errorf("flotilla: no handler for job kind %q; registered kinds: %s", kind, strings.Join(kinds, ", "))
	}
	return do(ctx, m)
}

// Do runs a job without a server, for tests. It round-trips the arguments through JSON and returns the
// handler's error. Acks and nacks do nothing, including OpAck in a transaction.
//
//	err := jobs.Do(t.Context(), Welcome{Address: "ada@example.com"})
func (j *Jobs) Do(ctx context.Context, args JobArgs) error {
	message, err := NewJob(args, nil)
	if err != nil {
		return err
	}
	return j.Handle(ctx, &Message{ID: 1, Body: message.Body, Attributes: message.Attributes, Deliveries: 1, settled: new(atomic.Bool)})
}
