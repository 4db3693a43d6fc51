package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/ops/clock"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// scratchPatience is for how long a cluster is asked to create scratch namespaces, and to delete them.
const scratchPatience = 20 * time.Second

// withScratch creates a namespace for each suffix, calls do with what their names begin with, and deletes them, also if ctx has ended.
// That beginning is the command's name, the time and a random part, so that no namespace of anybody's has it.
func withScratch(ctx context.Context, env *Env, client *flotilla.Client, command string, suffixes []string, do func(prefix string) error) error {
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
	// Ctrl-C does not cut off an attempt: the namespaces might be created after they were deleted.
	doubt, err := insist(ctx, flotilla.ErrAlreadyExists, func(ctx context.Context) error { return client.CreateNamespaces(ctx, names...) })
	switch {
	case err == nil:
	case errors.Is(err, flotilla.ErrPermissionDenied):
		return needsFullAccess(command, err)
	case errors.Is(err, flotilla.ErrQuotaExceeded):
		return advisedError{err, fmt.Sprintf("flotilla %s needs room for %d more; 'flotilla namespace list' shows any that an earlier run has left: %s-...", command, len(names), command)}
	case doubt:
		return advisedError{err, "If its scratch namespaces were created all the same, delete them: " + remove}
	default:
		return err
	}
	tellf(env.Err, "flotilla: working in %s, deleted at the end\n", strings.Join(names, ", "))
	err = do(prefix)
	if left := deleteScratch(context.WithoutCancel(ctx), client, names); left != nil {
		tellf(env.Err, "flotilla: the scratch namespaces are left behind: %s\nDelete them with: %s\n", describe(left), remove)
		err = cmp.Or(err, error(statusError(exitFailed)))
	}
	if ctx.Err() != nil {
		return errInterrupted
	}
	return err
}

func needsFullAccess(command string, err error) error {
	return advisedError{err, fmt.Sprintf("flotilla %s works in namespaces that it creates and deletes, so it needs a key that may do everything in its tenant.\n"+
		"To keep it apart from your data, have an operator make a tenant for it: flotilla tenant create checks", command)}
}

// deleteScratch deletes the namespaces that still exist.
func deleteScratch(ctx context.Context, client *flotilla.Client, names []string) error {
	for _, name := range names { // one call for all would delete none if one is missing
		if _, err := insist(ctx, flotilla.ErrNamespaceNotFound, func(ctx context.Context) error { return client.DeleteNamespaces(ctx, name) }); err != nil {
			return err
		}
	}
	return nil
}

// insist makes a call again while nodes are away. The error done says that an earlier attempt has succeeded, whose answer was lost;
// doubt is that one may have.
func insist(ctx context.Context, done error, call func(context.Context) error) (doubt bool, err error) {
	trying, cancel := context.WithTimeout(ctx, scratchPatience)
	defer cancel()
	for range clock.Every(trying, 250*time.Millisecond) {
		attempt, cancel := context.WithTimeout(context.WithoutCancel(ctx), scratchPatience/4)
		err = call(attempt)
		cancel()
		if err == nil || errors.Is(err, done) {
			return false, nil
		}
		doubt = doubt || flotilla.OutcomeUnknown(err)
		if rejected, ok := errors.AsType[*flotilla.Error](err); ok && rejected.RetryAfter > 0 { // the run may have used up the rate
			continue
		}
		if code, _ := codeOf(err); code != connect.CodeUnavailable && code != connect.CodeDeadlineExceeded && !flotilla.OutcomeUnknown(err) {
			break
		}
	}
	return doubt, err
}
