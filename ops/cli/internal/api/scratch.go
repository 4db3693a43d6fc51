package api

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// scratchTimeout limits the retries for creating or deleting scratch namespaces.
const scratchTimeout = 20 * time.Second

// WithScratch creates a namespace for each suffix, calls do with their common prefix, and deletes them even if ctx is
// canceled. The prefix contains the command, the time and a random part, so it cannot match an existing namespace.
func WithScratch(ctx context.Context, env *term.Env, client *flotilla.Client, command string, suffixes []string, do func(prefix string) error) error {
	prefix := fmt.Sprintf("%s-%s-%s", command, time.Now().UTC().Format("20060102-1504"), strings.ToLower(rand.Text()[:10]))
	var names []string
	for _, suffix := range suffixes {
		names = append(names, prefix+suffix)
	}
	remove := "flotilla namespace delete " + strings.Join(names, " ")
	// These namespaces do not exist yet, so the call only shows whether the key may delete them.
	if err := client.DeleteNamespaces(ctx, names...); errors.Is(err, flotilla.ErrPermissionDenied) {
		return needsFullAccess(command, err)
	}
	// Ctrl-C does not cancel an attempt, which could otherwise create the namespaces after the cleanup.
	uncertain, err := retry(ctx, flotilla.ErrAlreadyExists, func(ctx context.Context) error { return client.CreateNamespaces(ctx, names...) })
	switch {
	case err == nil:
	case errors.Is(err, flotilla.ErrPermissionDenied):
		return needsFullAccess(command, err)
	case errors.Is(err, flotilla.ErrQuotaExceeded):
		return exit.WithHint(err, fmt.Sprintf("flotilla %s needs quota for %d more; check 'flotilla namespace list' for namespaces left by earlier runs: %s-...", command, len(names), command))
	case uncertain:
		return exit.WithHint(err, "If the scratch namespaces were created anyway, delete them: "+remove)
	default:
		return err
	}
	env.Notef("working in %s (deleted on exit)", strings.Join(names, ", "))
	err = do(prefix)
	if left := deleteScratch(context.WithoutCancel(ctx), client, names); left != nil {
		env.Notef("failed to delete the scratch namespaces: %s\nDelete them with: %s", exit.Describe(left), remove)
		err = cmp.Or(err, error(exit.StatusError(exit.Failed)))
	}
	if ctx.Err() != nil {
		return exit.ErrInterrupted
	}
	return err
}

func needsFullAccess(command string, err error) error {
	return exit.WithHint(err, fmt.Sprintf("flotilla %s creates and deletes its own namespaces, so it requires an API key with full access to the tenant.\n"+
		"To isolate it from your data, ask an operator for a separate tenant: flotilla tenant create checks", command))
}

// deleteScratch deletes the namespaces that still exist.
func deleteScratch(ctx context.Context, client *flotilla.Client, names []string) error {
	for _, name := range names { // a single call would delete nothing if one is missing
		if _, err := retry(ctx, flotilla.ErrNamespaceNotFound, func(ctx context.Context) error { return client.DeleteNamespaces(ctx, name) }); err != nil {
			return err
		}
	}
	return nil
}

// retry repeats a call while nodes are unavailable. The error done counts as success, because it means that only the
// response to an earlier attempt was lost. uncertain reports whether a failed call may have taken effect.
func retry(ctx context.Context, done error, call func(context.Context) error) (uncertain bool, err error) {
	trying, cancel := context.WithTimeout(ctx, scratchTimeout)
	defer cancel()
	for range pacing.Every(trying, 250*time.Millisecond) {
		attempt, cancel := context.WithTimeout(context.WithoutCancel(ctx), scratchTimeout/4)
		err = call(attempt)
		cancel()
		if err == nil || errors.Is(err, done) {
			return false, nil
		}
		uncertain = uncertain || flotilla.OutcomeUnknown(err)
		if rejected, ok := errors.AsType[*flotilla.Error](err); ok && rejected.RetryAfter > 0 { // the run may have exhausted the rate limit
			continue
		}
		if code, _ := exit.APICode(err); code != connect.CodeUnavailable && code != connect.CodeDeadlineExceeded && !flotilla.OutcomeUnknown(err) {
			break
		}
	}
	return uncertain, err
}
