package config

import (
	"cmp"
	"context"
	"fmt"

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
	wait           waitFlags
	promote, abort bool
	version        uint64
}

func newRolloutCommand(env *term.Env) *cobra.Command {
	o := &rolloutOptions{env: env}
	cmd := &cobra.Command{
		Use: "rollout NAME", Short: "Show, adjust, promote or abort a rollout",
		Long: `Changes which clients receive the version being rolled out. Raising the percentage only adds
clients. --promote serves it to all clients, and --abort to none. Without flags, it shows the
rollout.` + waitHelp,
		Example: "  $ flotilla config rollout limits --percent 50 --wait --abort-at 5\n  $ flotilla config rollout limits --promote",
	}
	f := cmd.Flags()
	o.rollout.bind(f)
	o.wait.bind(f)
	f.BoolVar(&o.promote, "promote", false, "serve the version to all clients")
	f.BoolVar(&o.abort, "abort", false, "stop serving the version")
	f.Uint64Var(&o.version, "if-version", 0, "change the rollout only if this is the version being rolled out")
	cmd.MarkFlagsMutuallyExclusive("promote", "abort", "percent")
	cmd.MarkFlagsMutuallyExclusive("promote", "abort", "label", "no-labels")
	cmd.MarkFlagsMutuallyExclusive("abort", "wait")
	return api.NamespaceCommand(env, cmd, o.run)
}

func (o *rolloutOptions) run(ctx context.Context, ns *flotilla.Namespace, args []string) error {
	if err := o.wait.prepare(ctx, ns.Configs, args[0], !o.promote); err != nil {
		return err
	}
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
		err = ns.Configs.Promote(ctx, args[0], version)
	case o.abort:
		err = ns.Configs.Abort(ctx, args[0], version)
	case o.rollout.given():
		info.Rollout.Version = version
		err = ns.Configs.SetRollout(ctx, args[0], *o.rollout.apply(*info.Rollout))
	default:
		err = o.env.Println(rolloutText(info.Rollout))
	}
	if err != nil {
		return err
	}
	return o.wait.await(ctx, o.env, ns.Configs, args[0], version)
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

// printPublished prints the number of a new version. If it took over the audience of a rollout, a note says so.
func printPublished(env *term.Env, version uint64, opts *flotilla.PublishOptions) error {
	if opts.ReplacesRollout != 0 && opts.Rollout == nil && !opts.Promote {
		env.Notef("version %d is served only to the callers that had version %d; `flotilla config rollout --promote` serves it to everybody",
			version, opts.ReplacesRollout)
	}
	return env.Println(version)
}
