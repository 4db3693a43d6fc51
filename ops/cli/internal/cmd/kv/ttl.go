package kv

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy/timespan"
)

func newTTLCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "ttl KEY",
		Short:   "Print the time until a key expires",
		Long:    `Prints the time until a key's TTL or lease expires, or "none". -o json also prints the value.`,
		Example: "  $ flotilla kv ttl sessions/7",
	}
	out := output.Bind(env, cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		read, err := ns.KV.GetWithTTL(ctx, args[0])
		if err != nil {
			return err
		}
		remaining := "none"
		if read.Expires {
			remaining = read.RemainingTTL.String()
		}
		return out.PrintResult(ttlJSON(read), "%s\n", remaining)
	})
}

func newExtendCommand(env *term.Env) *cobra.Command {
	var extend flotilla.ExtendTTLOptions
	cmd := &cobra.Command{
		Use:        "extend KEY [TTL]",
		SuggestFor: []string{"touch", "renew"},
		Short:      "Print a key's value and restart its TTL",
		Long: `Prints a key's value and restarts its TTL, without changing its revision. TTL defaults to the key's
current TTL. The remaining time is never shortened, and a key without a TTL is only read.`,
		Example: `  $ flotilla kv extend sessions/7
  $ flotilla kv extend sessions/7 12h -o json`,
		PreRunE: cmdline.Arg(1, &extend.TTL, parseTTL),
	}
	out := output.Bind(env, cmd)
	cmdline.BindFence(cmd.Flags(), &extend.Fence)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		read, err := ns.KV.ExtendTTL(ctx, args[0], &extend)
		if err != nil {
			return err
		}
		if out.JSON {
			return out.PrintJSON(ttlJSON(read))
		}
		return output.Value(env, read.Value)
	})
}

func newSetTTLCommand(env *term.Env) *cobra.Command {
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:        "set-ttl KEY TTL",
		SuggestFor: []string{"expire"},
		Short:      "Set or change a key's TTL",
		Long:       "Makes an existing key expire after TTL, in place of its current TTL or lease. The value is kept.",
		Example:    "  $ flotilla kv set-ttl sessions/7 5m",
		PreRunE:    cmdline.Arg(1, &ttl, parseTTL),
	}
	return ttlWriteCommand(env, cmd, func(ctx context.Context, kv *flotilla.KV, key string, opts *flotilla.TTLOptions) (*flotilla.PutResult, error) {
		return kv.SetTTL(ctx, key, ttl, opts)
	})
}

func newRemoveTTLCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "remove-ttl KEY",
		SuggestFor: []string{"persist"},
		Short:      "Stop a key from expiring",
		Long:       "Removes a key's TTL, or detaches the key from its lease. The value is kept.",
		Example:    "  $ flotilla kv remove-ttl sessions/7",
	}
	return ttlWriteCommand(env, cmd, func(ctx context.Context, kv *flotilla.KV, key string, opts *flotilla.TTLOptions) (*flotilla.PutResult, error) {
		return kv.RemoveTTL(ctx, key, opts)
	})
}

// A ttlWrite sets or removes a key's TTL.
type ttlWrite func(ctx context.Context, kv *flotilla.KV, key string, opts *flotilla.TTLOptions) (*flotilla.PutResult, error)

func ttlWriteCommand(env *term.Env, cmd *cobra.Command, write ttlWrite) *cobra.Command {
	var opts flotilla.TTLOptions
	out, f := output.Bind(env, cmd), cmd.Flags()
	f.Uint64Var(&opts.IfRevision, "if-revision", 0, "write only if the key has this mod revision")
	cmdline.BindFence(f, &opts.Fence)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		result, err := write(ctx, ns.KV, args[0], &opts)
		if err != nil {
			return err
		}
		return out.PrintResult(output.Object{{"revision", result.Revision}}, "revision %d\n", result.Revision)
	})
}

func parseTTL(text string) (time.Duration, error) {
	ttl, err := timespan.Parse(text)
	if err != nil || ttl <= 0 {
		return 0, fmt.Errorf("invalid TTL %q: expected a duration such as 30s, 5m or 7d", text)
	}
	return ttl, nil
}

func ttlJSON(read *flotilla.TTLResult) output.Object {
	shown := keyJSON(&read.KeyValue)
	if read.Expires {
		shown = append(shown, output.Member{"remaining_ttl", read.RemainingTTL})
	}
	return shown
}
