package route

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/internal/changes"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// notesMax limits how many of a transaction's audit log entries are written concurrently.
const notesMax = 16

// admitPerson marks a signed-in person's change for the audit log. Entries are permanent, so they have a rate limit.
func (e *Executor) admitPerson(a *admitted) error {
	if a.principal.Person == "" || a.command == nil {
		return nil
	}
	entries := len(changes.Of(a.request, nil))
	if a.byPerson = entries > 0; !a.byPerson {
		return nil
	}
	return e.meter.AdmitAudited(a.principal.Ref(), entries)
}

// audit writes the audit log entries of an operation that ended with err, and returns the caller's error. If the write
// fails, the caller's retry adds the entries without repeating the operation.
func (e *Executor) audit(ctx context.Context, a *admitted, response proto.Message, err error) error {
	if a.op.Audit == nil && !a.byPerson {
		return err
	}
	// The first attempt of a retry may not have been audited. And if unknown outcomes had no entry, a person could hide
	// a change by disconnecting.
	_, again := errors.AsType[*machine.AlreadyAppliedError](err)
	unknown := a.byPerson && errors.Is(err, shards.ErrOutcomeUnknown)
	if err != nil && !again && !unknown {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), retry.TimeoutDefault) // audit even if the client disconnects
	defer cancel()
	var failed error
	if a.byPerson {
		failed = e.noteChanges(ctx, a, changes.Of(a.request, response), unknown)
	} else if subject, detail := a.op.Audit(a.request, response); subject != "" {
		failed = e.catalog.Note(ctx, a.principal.Ref(), subject, a.namespace+": "+detail)
	}
	if failed != nil && !unknown {
		return fmt.Errorf("%w: the operation was applied, but writing the audit log failed: %w", shards.ErrOutcomeUnknown, failed)
	}
	return err
}

func (e *Executor) noteChanges(ctx context.Context, a *admitted, list []changes.Change, unknown bool) error {
	var notes errgroup.Group
	notes.SetLimit(notesMax)
	for _, c := range list {
		detail := a.namespace + ": " + c.Detail
		if unknown || c.Conditional {
			detail += " (outcome unknown)"
		}
		notes.Go(func() error {
			return e.catalog.Note(intercept.Audited(ctx, a.principal.Actor(), c.Act), a.principal.Ref(), c.Subject, detail)
		})
	}
	return notes.Wait()
}
