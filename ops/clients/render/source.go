package render

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// dependenciesMax is the maximum number of keys, prefixes, documents and services that one template may read.
	dependenciesMax = 1000
	// answerMax is how long a template waits for a dependency's first value.
	answerMax = 30 * time.Second
	// followPauseMax is the maximum backoff before a dependency is watched again after an error.
	followPauseMax = 10 * time.Second
)

// A source runs one shared watch for each dependency, for as long as any template uses it. It is safe for concurrent use.
type source struct {
	follow follower
	// giveUp stops the run. It is called when the API key or the namespace is unknown.
	giveUp    func(error)
	followers sync.WaitGroup

	mu      sync.Mutex // also guards the fields of each entry
	entries map[dependency]*entry
	// worked is true once any dependency has been read successfully.
	worked bool
}

// An entry is the state of one dependency.
type entry struct {
	stop context.CancelFunc
	// answered is closed when the first value or error arrives. answerBy is the time at which templates stop waiting for that.
	answered chan struct{}
	answerBy time.Time

	value any
	// err is the reason why no value is available.
	err error
	// readers holds the readers that use this dependency. A reader maps to true once it has read the value, and from then on it
	// must be notified of changes.
	readers map[*reader]bool
}

// A reader is one template's view of a source.
type reader struct {
	source *source
	// changed is signaled when a value that the template has read changes.
	changed chan<- struct{}
	// seen caches the values that the current execution has read, so that repeated lookups return the same value.
	seen map[dependency]any
	// lastGood holds the values read by the last successful execution.
	lastGood map[dependency]any
}

// ask returns a dependency's value. The first call for a dependency starts a watch on it, which lasts at most until ctx is done,
// and waits for the initial value.
func (r *reader) ask(ctx context.Context, d dependency) (any, error) {
	if value, ok := r.seen[d]; ok {
		return value, nil
	}
	if len(r.seen) == dependenciesMax {
		return nil, fmt.Errorf("the template depends on more than %d keys, documents and services: use the keys function to read many keys at once", dependenciesMax)
	}
	e := r.source.join(ctx, d, r)
	late := time.NewTimer(time.Until(e.answerBy))
	defer late.Stop()
	select {
	case <-e.answered:
	case <-late.C:
	case <-ctx.Done():
	}
	r.source.mu.Lock()
	defer r.source.mu.Unlock()
	e.readers[r], r.seen[d] = true, e.value
	return e.value, e.err
}

// finish ends an execution and stops watching unused dependencies. A failed execution may not have reached all of its
// dependencies, so those of the last successful execution are kept too.
func (r *reader) finish(succeeded bool) {
	if succeeded {
		r.lastGood = r.seen
	}
	r.source.mu.Lock()
	defer r.source.mu.Unlock()
	for d, e := range r.source.entries {
		_, seen := r.seen[d]
		if _, needed := r.lastGood[d]; !seen && !needed {
			delete(e.readers, r)
		}
		if len(e.readers) == 0 {
			e.stop()
			delete(r.source.entries, d)
		}
	}
	r.seen = make(map[dependency]any)
}

func (s *source) newReader(changed chan<- struct{}) *reader {
	return &reader{source: s, changed: changed, seen: make(map[dependency]any)}
}

func (s *source) join(ctx context.Context, d dependency, r *reader) *entry {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[d]
	if e == nil {
		e = &entry{
			answered: make(chan struct{}), answerBy: time.Now().Add(answerMax), readers: make(map[*reader]bool),
			err: &flotilla.Error{Code: connect.CodeUnavailable, Message: fmt.Sprintf("no response from the server for %s", d)},
		}
		ctx, e.stop = context.WithCancel(ctx)
		s.entries[d] = e
		s.followers.Go(func() { s.keep(ctx, d, e) })
	}
	if _, ok := e.readers[r]; !ok {
		e.readers[r] = false
	}
	return e
}

// keep watches a dependency until ctx is done, and restarts the watch with backoff after each error.
func (s *source) keep(ctx context.Context, d dependency, e *entry) {
	answered := sync.OnceFunc(func() { close(e.answered) })
	backoff := pacing.Backoff{First: retryFirst, Max: followPauseMax}
	for pause := backoff.First; ; pause = backoff.Next(pause) {
		err := s.follow(ctx, d, func(value any) {
			s.set(e, value, nil)
			answered()
			pause = backoff.First
		})
		if ctx.Err() != nil {
			return
		}
		s.failed(d, e, fmt.Errorf("%s: %w", d, err))
		answered()
		if !pacing.Sleep(ctx, pause) {
			return
		}
	}
}

// failed replaces an entry's value with an error, which stops updates of the files that depend on it. If the error is only an
// outage, the last value is kept.
func (s *source) failed(d dependency, e *entry, err error) {
	s.mu.Lock()
	hadValue, worked := e.err == nil, s.worked
	s.mu.Unlock()
	var code connect.Code
	if refusal, ok := errors.AsType[*flotilla.Error](err); ok {
		code = refusal.Code
	}
	switch {
	case code == connect.CodeUnauthenticated, errors.Is(err, flotilla.ErrNamespaceNotFound):
		// The API key or the namespace is unknown. Give up if no dependency has ever been read, which suggests a wrong setting.
		// Also give up if an established watch fails, because the SDK retries such a watch for minutes before it reports this
		// error. In other cases, the call may simply have reached a node that lags behind, so it is retried.
		if !worked || hadValue && d.kind != kindServices {
			s.giveUp(err)
		}
	case hadValue && (code == connect.CodeUnavailable || code == connect.CodeDeadlineExceeded):
		return
	}
	s.set(e, nil, err)
}

func (s *source) set(e *entry, value any, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if fmt.Sprint(err) == fmt.Sprint(e.err) && reflect.DeepEqual(value, e.value) {
		return
	}
	e.value, e.err, s.worked = value, err, s.worked || err == nil
	for r, hasRead := range e.readers {
		if hasRead {
			select {
			case r.changed <- struct{}{}:
			default:
			}
		}
	}
}
