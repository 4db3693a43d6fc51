package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

type rolloutOptions struct {
	env            *term.Env
	rollout        rolloutFlags
	promote, abort bool
	version        uint64
}

func newRolloutCommand(env *term.Env) *cobra.Command {
	o := &rolloutOptions{env: env}
	cmd := &cobra.Command{
		Use: "rollout NAME", Short: "Show, adjust, promote or abort a rollout",
		Long: `Changes which clients receive the version being rolled out. Raising the percentage only adds
clients. --promote serves it to all clients, and --abort to none. Without flags, it shows the
rollout.`,
		Example: "  $ flotilla config rollout limits --percent 50\n  $ flotilla config rollout limits --promote",
	}
	f := cmd.Flags()
	o.rollout.bind(f)
	f.BoolVar(&o.promote, "promote", false, "serve the version to all clients")
	f.BoolVar(&o.abort, "abort", false, "stop serving the version")
	f.Uint64Var(&o.version, "if-version", 0, "change the rollout only if this is the version being rolled out")
	cmd.MarkFlagsMutuallyExclusive("promote", "abort", "percent")
	cmd.MarkFlagsMutuallyExclusive("promote", "abort", "label", "no-labels")
	return api.NamespaceCommand(env, cmd, o.run)
}

func (o *rolloutOptions) run(ctx context.Context, ns *flotilla.Namespace, args []string) error {
	_, info, err := ns.Configs.Get(ctx, args[0], 0)
	if info == nil || info.Newest == 0 {
		return err
	}
	if info.Rollout == nil {
		return exit.NotFoundf("no version of %q is being rolled out", args[0])
	}
	version := cmp.Or(o.version, info.Rollout.Version)
	switch {
	case o.promote:
		return ns.Configs.Promote(ctx, args[0], version)
	case o.abort:
		return ns.Configs.Abort(ctx, args[0], version)
	case o.rollout.given():
		info.Rollout.Version = version
		return ns.Configs.SetRollout(ctx, args[0], *o.rollout.apply(*info.Rollout))
	}
	return o.env.Println(rolloutText(info.Rollout))
}

// rolloutFlags selects the audience of a rollout.
type rolloutFlags struct {
	flags    *pflag.FlagSet
	percent  float64
	labels   map[string]string
	noLabels bool
}

func (r *rolloutFlags) bind(f *pflag.FlagSet) {
	r.flags = f
	f.Float64Var(&r.percent, "percent", 100, "serve the version to this percentage of clients")
	f.StringToStringVar(&r.labels, "label", nil, "serve the version to clients with this label, as name=value")
	// An empty --label is an error instead, because an unset variable in a script must not widen the audience.
	f.BoolVar(&r.noLabels, "no-labels", false, "remove the rollout's labels, so that only the percentage selects clients")
	config.OnCommandLine(f, "label", "no-labels")
}

func (r *rolloutFlags) given() bool {
	return r.flags.Changed("percent") || r.changesLabels()
}

func (r *rolloutFlags) changesLabels() bool { return r.flags.Changed("label") || r.noLabels }

// apply returns a rollout with the changes that the flags make.
func (r *rolloutFlags) apply(rollout flotilla.Rollout) *flotilla.Rollout {
	if r.flags.Changed("percent") {
		rollout.Percent = &r.percent
	}
	if r.changesLabels() {
		rollout.Labels = r.labels
	}
	return &rollout
}

// replacing returns the rollout of a new version, or nil without flags. If only one flag is given, the other part of the audience comes
// from the rollout that the version replaces.
func (r *rolloutFlags) replacing(ctx context.Context, configs *flotilla.Configs, name string, replaced uint64) (rollout *flotilla.Rollout, err error) {
	var present flotilla.Rollout
	if replaced != 0 && r.flags.Changed("percent") != r.changesLabels() {
		_, info, err := configs.Get(ctx, name, 0)
		if info == nil {
			return nil, fmt.Errorf("read the rollout, to keep the rest of its audience: %w", err)
		}
		if info.Rollout != nil {
			present = *info.Rollout
		}
	}
	if r.given() {
		rollout = r.apply(present)
	}
	return rollout, nil
}

// percentOf returns the percentage of matching clients that a rollout reaches.
func percentOf(r *flotilla.Rollout) float64 {
	if r.Percent == nil {
		return 100
	}
	return *r.Percent
}

func rolloutText(r *flotilla.Rollout) string {
	if r == nil {
		return "-"
	}
	text := fmt.Sprintf("version %d to %g %%", r.Version, percentOf(r))
	if len(r.Labels) > 0 {
		text += " of " + term.Quote(fmt.Append(nil, r.Labels))
	}
	return text
}

// A publication is one call of `flotilla config publish` or `rollback`. If it replaces a rollout, it keeps the audience on every server.
// Only clusters at feature level 10 do that themselves: version 0.2.0 serves the new version to everybody, and a cluster that is being
// upgraded rejects the request.
type publication struct {
	env     *term.Env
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
		return p.env.Println(version)
	}
	version, err := p.keepingAudience(ctx, send, sendTo)
	if err != nil {
		return err
	}
	// Behind a proxy, the request may still have reached an older node.
	if _, info, _ := p.configs.Get(ctx, p.name, 0); info != nil && info.Current == version {
		p.env.Notef("warning: version %d is served to everybody", version)
	} else {
		p.env.Notef("version %d is served only to the callers that had version %d; `flotilla config rollout --promote` serves it to everybody",
			version, p.opts.ReplacesRollout)
	}
	return p.env.Println(version)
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
