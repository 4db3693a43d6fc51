package flotilla

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// JobArgs is what a job of some kind is to be done with: a struct that JSON can hold.
//
//	type Welcome struct {
//		Address string `json:"address"`
//	}
//
//	func (Welcome) Kind() string { return "welcome" }
type JobArgs interface {
	// Kind names the kind of the job. It must not depend on the arguments, and stay as it is while there are such jobs.
	Kind() string
}

// kindAttribute is the attribute of a message that names its kind. Programs in other languages may send jobs, too: messages with it
// whose body is the arguments in JSON.
const kindAttribute = "kind"

// SendJob sends a job. It is Send of the arguments as JSON, with the kind in the attribute "kind".
//
//	_, err := ns.Queue("mails").SendJob(ctx, Welcome{Address: "ada@example.com"}, nil)
func (q *Queue) SendJob(ctx context.Context, args JobArgs, opts *SendOptions) (*SendResult, error) {
	message, err := NewJob(args, opts)
	if err != nil {
		return nil, err
	}
	return q.Send(ctx, message.Body, &message.SendOptions)
}

// NewJob is a job as a message, for SendAll and transactions.
func NewJob(args JobArgs, opts *SendOptions) (NewMessage, error) {
	body, err := json.Marshal(args)
	if err != nil {
		return NewMessage{}, invalid("args", fmt.Sprintf("those of the kind %q cannot be sent as JSON: %v", args.Kind(), err))
	}
	message := NewMessage{Body: body, SendOptions: *orNone(opts)}
	message.Attributes = maps.Clone(message.Attributes)
	if message.Attributes == nil {
		message.Attributes = make(map[string]string)
	}
	message.Attributes[kindAttribute] = args.Kind()
	return message, nil
}

// A Job is one that was received.
type Job[A JobArgs] struct {
	// Message is the message that it came with.
	*Message
	// Args are its arguments.
	Args A
}

// Jobs knows how jobs are done, by their kinds. The zero value knows none. Safe for concurrent use.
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

// HandleJob has a function do all jobs of a kind. It replaces the one that did before.
func HandleJob[A JobArgs](jobs *Jobs, do func(context.Context, *Job[A]) error) {
	kind := kindOf[A]()
	jobs.mu.Lock()
	defer jobs.mu.Unlock()
	if jobs.handlers == nil {
		jobs.handlers = make(map[string]func(context.Context, *Message) error)
	}
	jobs.handlers[kind] = func(ctx context.Context, m *Message) error {
		job := &Job[A]{Message: m}
		if err := json.Unmarshal(m.Body, &job.Args); err != nil {
			return Permanent(fmt.Errorf("flotilla: the arguments of a job of the kind %q cannot be read: %w", kind, err))
		}
		return do(ctx, job)
	}
}

// kindOf is the kind of jobs whose arguments are of a type, which may be a pointer.
func kindOf[A JobArgs]() string {
	var args A
	if of := reflect.TypeFor[A](); of.Kind() == reflect.Pointer {
		args, _ = reflect.TypeAssert[A](reflect.New(of.Elem()))
	}
	return args.Kind()
}

// Handle does a job, as the function that Consume calls. One of a kind that nobody handles fails, and comes again: a newer program may
// know it. One whose arguments cannot be read is a dead letter at once.
func (j *Jobs) Handle(ctx context.Context, m *Message) error {
	kind := m.Attributes[kindAttribute]
	j.mu.RLock()
	do, kinds := j.handlers[kind], slices.Sorted(maps.Keys(j.handlers))
	j.mu.RUnlock()
	if do == nil {
		return fmt.Errorf("flotilla: nobody handles jobs of the kind %q, but only %s", kind, strings.Join(kinds, ", "))
	}
	return do(ctx, m)
}

// Do has a job done at once, as if it had been sent and received: for tests, without a server. It goes through JSON as well, and returns
// what the handler does. Acknowledging the job or giving it back does nothing, also with OpAck in a transaction.
//
//	err := jobs.Do(t.Context(), Welcome{Address: "ada@example.com"})
func (j *Jobs) Do(ctx context.Context, args JobArgs) error {
	message, err := NewJob(args, nil)
	if err != nil {
		return err
	}
	return j.Handle(ctx, &Message{ID: 1, Body: message.Body, Attributes: message.Attributes, Deliveries: 1, settled: new(atomic.Bool)})
}
