package pushflags

import (
	"context"
	"errors"
	"math"
	"strings"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// applyAttempts limits the retries after concurrent changes.
const applyAttempts = 5

// Apply creates a queue's target, or changes only the given settings. It returns the signing secret if one was
// generated. check can reject the change. It receives the current target, whose version is 0 if there is none.
func (p *Flags) Apply(ctx context.Context, ns *flotilla.Namespace, queue string, check func(*flotilla.PushTarget) error) (string, error) {
	for attempt := 1; ; attempt++ {
		current, err := checkedTarget(ctx, ns, queue, check)
		if err != nil {
			return "", err
		}
		secret, err := p.replace(ctx, ns, current)
		if !errors.Is(err, flotilla.ErrVersionMismatch) || attempt == applyAttempts {
			return secret, err
		}
	}
}

// Validate has the server authorize and validate the change that Apply would make, and changes nothing.
func (p *Flags) Validate(ctx context.Context, ns *flotilla.Namespace, queue string, check func(*flotilla.PushTarget) error) error {
	current, err := checkedTarget(ctx, ns, queue, check)
	if err != nil {
		return err
	}
	current.Version = math.MaxUint64 // no target has this version, and the server compares it after validation
	if _, err := p.replace(ctx, ns, current); !errors.Is(err, flotilla.ErrVersionMismatch) {
		return err
	}
	return nil
}

func checkedTarget(ctx context.Context, ns *flotilla.Namespace, queue string, check func(*flotilla.PushTarget) error) (*flotilla.PushTarget, error) {
	current, err := ns.PushTargets.Get(ctx, queue)
	if errors.Is(err, flotilla.ErrPushTargetNotFound) {
		current = &flotilla.PushTarget{Queue: queue}
	} else if err != nil {
		return nil, err
	}
	return current, check(current)
}

func (p *Flags) replace(ctx context.Context, ns *flotilla.Namespace, current *flotilla.PushTarget) (string, error) {
	settings, keep := p.withoutCleared(p.override(current.Settings)), !p.ClearHeaders && len(p.SecretHeaders) == 0
	if keep && len(current.SecretHeaderNames) > 0 && settings.URL != current.Settings.URL {
		return "", exit.Usagef("secret headers are not sent to a new URL: provide %s again, or run 'flotilla push set' with --clear-headers",
			strings.Join(current.SecretHeaderNames, ", "))
	}
	// Setting a target ends a pause that a revoked credential caused. That credential chose the URL, so the user must repeat it.
	revoked := current.PauseReason == flotillav1.PushPauseReason_PUSH_PAUSE_REASON_CREDENTIAL_REVOKED
	paused := p.Paused || revoked && p.Settings.URL == ""
	secret, err := ns.PushTargets.Set(ctx, current.Queue, settings, &flotilla.SetPushOptions{
		SecretHeaders: p.SecretHeaders, KeepSecretHeaders: keep, SigningSecret: p.SigningSecret, IfVersion: &current.Version, Paused: paused,
	})
	if err == nil && isStopped(current) {
		if now, err := ns.PushTargets.Get(ctx, current.Queue); err != nil || isStopped(now) {
			p.env.Notef("nothing is delivered until you run: flotilla push resume %s", term.ShellQuote(current.Queue))
		}
	}
	return secret, err
}

func isStopped(t *flotilla.PushTarget) bool {
	return t.State == flotilla.PushPaused || t.State == flotilla.PushDisabled
}
