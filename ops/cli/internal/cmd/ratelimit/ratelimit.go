// Package ratelimit implements `flotilla ratelimit`, which checks an application's rate limits.
package ratelimit

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/limitflags"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla ratelimit`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("ratelimit", "Limit request rates with token buckets",
		newCheckCommand(env), newGetCommand(env), newRefundCommand(env), newResetCommand(env))
}

func newCheckCommand(env *term.Env) *cobra.Command {
	var limiter flotilla.RateLimiterOptions
	var fence *flotilla.Fence
	cmd := &cobra.Command{
		Use:   "check BUCKET",
		Short: "Take tokens from a bucket if it has enough",
		Long: `Takes --cost tokens from a bucket. If the bucket has too few, the command takes nothing and exits
with code 7. A bucket starts full, and does not have to be created.`,
		Example: `  $ flotilla ratelimit check api/eve --rate 100 --period 1m --burst 20
  $ flotilla ratelimit check alerts/disk --rate 1 --period 1h && ./send-alert`,
	}
	out, flags, f := output.Bind(env, cmd), bindLimit(cmd), cmd.Flags()
	f.BoolVar(&limiter.FailOpen, "fail-open", false, "allow the call if the cluster is unavailable")
	config.OnCommandLine(f, "fail-open")
	cmdline.BindFence(f, &fence)
	cmd.MarkFlagsMutuallyExclusive("fail-open", "fence")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		result, err := ns.RateLimiter(flags.Limit, &limiter).Check(ctx, args[0], &flotilla.BucketOptions{Cost: flags.Cost, Fence: fence})
		if err != nil {
			return err
		}
		if result.FailedOpen != nil {
			env.Note("failing open:", exit.Describe(result.FailedOpen))
			return out.PrintResult(output.Object{{"allowed", true}, {"failed_open", true}}, "allowed\n")
		}
		if result.Throttled != nil {
			env.Note("denied without a check:", exit.Describe(result.Throttled))
		}
		if err := printResult(out, result); err != nil || result.Allowed {
			return err
		}
		return exit.StatusError(exit.RateLimited)
	})
}

func newGetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "get BUCKET",
		Short:   "Show a bucket without taking tokens",
		Example: "  $ flotilla ratelimit get api/eve --rate 100 --period 1m --burst 20",
	}
	out, flags := output.Bind(env, cmd), bindLimit(cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		result, err := ns.RateLimiter(flags.Limit, nil).Get(ctx, args[0], &flotilla.BucketOptions{Cost: flags.Cost})
		if err != nil {
			return err
		}
		return printResult(out, result)
	})
}

func newRefundCommand(env *term.Env) *cobra.Command {
	var fence *flotilla.Fence
	cmd := &cobra.Command{
		Use:     "refund BUCKET",
		Short:   "Return tokens to a bucket, up to its burst",
		Example: "  $ flotilla ratelimit refund api/eve --rate 100 --period 1m --burst 20 --cost 5",
	}
	out, flags := output.Bind(env, cmd), bindLimit(cmd)
	cmdline.BindFence(cmd.Flags(), &fence)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		result, err := ns.RateLimiter(flags.Limit, nil).Refund(ctx, args[0], &flotilla.BucketOptions{Cost: flags.Cost, Fence: fence})
		if err != nil {
			return err
		}
		return printResult(out, result)
	})
}

func newResetCommand(env *term.Env) *cobra.Command {
	var reset flotilla.BucketOptions
	cmd := &cobra.Command{
		Use:     "reset BUCKET",
		Aliases: []string{"delete"},
		Short:   "Fill a bucket",
		Example: "  $ flotilla ratelimit reset api/eve",
	}
	cmdline.BindFence(cmd.Flags(), &reset.Fence)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if err := ns.RateLimiter(flotilla.RateLimit{}, nil).Reset(ctx, args[0], &reset); err != nil {
			return err
		}
		return env.Printf("bucket %s is full\n", term.Quote(args[0]))
	})
}

func bindLimit(cmd *cobra.Command) *limitflags.Flags {
	flags := limitflags.Bind(cmd.Flags())
	cmd.PreRunE = func(*cobra.Command, []string) error { return exit.Usage(flags.Validate()) }
	return flags
}

func printResult(out *output.Printer, result *flotilla.RateLimitResult) error {
	return out.PrintResult(limitflags.JSON(result), "%s\n", limitflags.Text(result))
}
