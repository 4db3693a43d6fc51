package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"connectrpc.com/connect"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A publication is one call of `flotilla config publish` or `rollback`. If it replaces a rollout, it keeps the audience on every server.
// Only clusters at feature level 10 do that themselves: version 0.2.0 serves the new version to everybody, and a cluster that is being
// upgraded rejects the request.
type publication struct {
	env     *Env
	configs *flotilla.Configs
	name    string
	opts    flotilla.PublishOptions
}

func (p publication) publish(ctx context.Context, body []byte) error {
	send := func() (uint64, error) { return p.configs.Publish(ctx, p.name, body, &p.opts) }
	return p.run(ctx, send, func(audience *flotilla.Rollout) (uint64, error) {
		opts := p.opts
		opts.Rollout = audience
		return p.configs.Publish(ctx, p.name, body, &opts)
	})
}

func (p publication) rollback(ctx context.Context, version uint64) error {
	send := func() (uint64, error) { return p.configs.Rollback(ctx, p.name, version, &p.opts) }
	return p.run(ctx, send, func(audience *flotilla.Rollout) (uint64, error) { // a rollback request cannot name an audience
		earlier, _, err := p.configs.Get(ctx, p.name, version)
		if err != nil {
			return 0, err
		}
		opts := p.opts
		opts.Rollout, opts.ContentType = audience, earlier.ContentType
		opts.Comment = strings.TrimSpace(fmt.Sprintf("back to %d. %s", version, opts.Comment))
		return p.configs.Publish(ctx, p.name, earlier.Body, &opts)
	})
}

// run prints the number of the new version. It calls sendTo instead of send if the cluster would not keep the audience.
func (p publication) run(ctx context.Context, send func() (uint64, error), sendTo func(*flotilla.Rollout) (uint64, error)) error {
	keeps := p.opts.ReplacesRollout != 0 && p.opts.Rollout == nil && !p.opts.Promote
	if !keeps {
		version, err := send()
		if err != nil {
			return err
		}
		return say(p.env.Out, version)
	}
	version, err := p.keepingAudience(ctx, send, sendTo)
	if err != nil {
		return err
	}
	// Behind a proxy, the request may still have reached an older node.
	if _, info, _ := p.configs.Get(ctx, p.name, 0); info != nil && info.Current == version {
		tellf(p.env.Err, "flotilla: warning: version %d is served to everybody\n", version)
	} else {
		tellf(p.env.Err, "flotilla: version %d is served only to the callers that had version %d; `flotilla config rollout --promote` serves it to everybody\n",
			version, p.opts.ReplacesRollout)
	}
	return say(p.env.Out, version)
}

func (p publication) keepingAudience(ctx context.Context, send func() (uint64, error), sendTo func(*flotilla.Rollout) (uint64, error)) (uint64, error) {
	recent, err := p.knowsPromote(ctx)
	if err != nil {
		return 0, err
	}
	if recent {
		version, err := send()
		if rejected, ok := errors.AsType[*flotilla.Error](err); !ok || rejected.Code != connect.CodeUnimplemented {
			return version, err
		}
	}
	_, info, err := p.configs.Get(ctx, p.name, 0)
	if info == nil {
		return 0, fmt.Errorf("read the rollout, because this cluster does not keep its audience until it is upgraded: %w", err)
	}
	return sendTo(info.Rollout) // the server rejects the request if this is not the rollout that it names
}

// knowsPromote reports whether the server is newer than 0.2.0, since the API does not report a version. It sends a request that cannot
// succeed: it expects a document that does not exist and has a rollout. Only newer servers reject it as invalid, because it sets both
// Rollout and Promote.
func (p publication) knowsPromote(ctx context.Context) (bool, error) {
	_, err := p.configs.Publish(ctx, p.name, []byte("{}"), &flotilla.PublishOptions{
		Expected: new(uint64(0)), ReplacesRollout: p.opts.ReplacesRollout, Schema: new(""), Rollout: &flotilla.Rollout{Percent: new(0.0)}, Promote: true,
	})
	if errors.Is(err, flotilla.ErrInvalid) {
		return true, nil
	}
	if errors.Is(err, flotilla.ErrVersionMismatch) || errors.Is(err, flotilla.ErrRolloutDiffers) {
		return false, nil
	}
	return false, err
}
