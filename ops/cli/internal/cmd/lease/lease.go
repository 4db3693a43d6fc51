// Package lease implements `flotilla lease`, which manages leases.
package lease

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy/timespan"
)

// NewCommand returns `flotilla lease`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("lease", "Grant, renew and revoke leases",
		newGrantCommand(env), newKeepAliveCommand(env), newRevokeCommand(env),
		newGetCommand(env), newListCommand(env))
}

// leaseID parses a decimal lease ID.
func leaseID(text string) (int64, error) {
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil || id <= 0 {
		return 0, exit.Usagef("invalid lease ID %q: expected a positive number", text)
	}
	return id, nil
}

func newGrantCommand(env *term.Env) *cobra.Command {
	var grant flotilla.GrantOptions
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:   "grant TTL",
		Short: "Create a lease, and print its ID",
		Long: `Creates a lease that expires after TTL unless it is renewed. Keys attached with 'kv put --lease' are
deleted with the lease. TTL is a duration in whole seconds, such as 30s or 1h. A plain number means
seconds.`,
		Example: `  $ flotilla lease grant 30s
  $ flotilla kv put workers/7 10.0.0.7:80 --lease "$(flotilla lease grant 30s)"`,
		PreRunE: func(_ *cobra.Command, args []string) (err error) {
			if ttl, err = timespan.Parse(args[0]); err != nil { // accepts plain seconds, like etcdctl
				return exit.Usagef("invalid TTL: %w", err)
			}
			return nil
		},
	}
	out := output.Bind(env, cmd)
	cmd.Flags().Int64Var(&grant.ID, "id", 0, "lease ID; 0 lets the server choose")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		granted, err := ns.Leases.Grant(ctx, ttl, &grant)
		if err != nil {
			return err
		}
		return out.PrintResult(output.Object{{"id", granted.ID}, {"ttl", granted.TTL}}, "%d\n", granted.ID)
	})
}

type keepAliveOptions struct {
	env  *term.Env
	ids  []int64
	once bool
}

func newKeepAliveCommand(env *term.Env) *cobra.Command {
	o := &keepAliveOptions{env: env}
	cmd := &cobra.Command{
		Use:   "keep-alive ID...",
		Short: "Keep leases alive until interrupted",
		Long: `Renews leases until interrupted, or until the server reports that one has expired or been revoked.
It retries through outages of any length, because leases do not expire while no server is running.`,
		Example: `  $ flotilla lease keep-alive 5577006791947779410
  $ flotilla lease keep-alive --once 5577006791947779410`,
		PreRunE: func(_ *cobra.Command, args []string) error {
			for _, arg := range args {
				id, err := leaseID(arg)
				if err != nil {
					return err
				}
				o.ids = append(o.ids, id)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&o.once, "once", false, "renew once and exit")
	return api.WatchCommand(env, cmd, o.run)
}

func (o *keepAliveOptions) run(ctx context.Context, ns *flotilla.Namespace, _ []string, outages *api.OutageLog) error {
	if o.once {
		outages.Stop()
	}
	keeping, cancel := context.WithCancel(ctx)
	defer cancel()
	lost := make(chan error, len(o.ids))
	for _, id := range o.ids {
		lease, err := ns.Leases.Resume(ctx, id)
		if err != nil {
			return err
		}
		term.Writef(o.env.Out, "lease %d lasts %s from now on\n", id, lease.TTL())
		go func() { lost <- keepAlive(keeping, ns.Leases, lease) }()
	}
	if o.once {
		return nil
	}
	if err := <-lost; ctx.Err() == nil {
		return err
	}
	return nil // interrupted by the user
}

// keepAlive returns when the server reports that the lease is gone. The SDK considers a lease lost after one TTL
// without renewal, as a lease holder must, but the server may still have it.
func keepAlive(ctx context.Context, leases *flotilla.Leases, lease *flotilla.Lease) (err error) {
	for err == nil {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-lease.Lost():
			lease, err = resumeLease(ctx, leases, lease)
		}
	}
	return err
}

// resumePauseFirst and resumePauseMax bound the pauses between attempts to resume a lease.
const resumePauseFirst, resumePauseMax = 100 * time.Millisecond, 10 * time.Second

// resumeLease resumes a lost lease, and retries through outages and temporary errors.
func resumeLease(ctx context.Context, leases *flotilla.Leases, lost *flotilla.Lease) (*flotilla.Lease, error) {
	var policy api.RetryPolicy
	backoff := pacing.Backoff{First: resumePauseFirst, Max: min(lost.TTL()/3, resumePauseMax)} // so that it is renewed in time once the server is back
	for pause := backoff.First; ; pause = backoff.Next(pause) {
		lease, err := leases.Resume(ctx, lost.ID())
		if err == nil || errors.Is(err, flotilla.ErrLeaseNotFound) || !policy.ShouldRetry(err) {
			return lease, err
		}
		if !pacing.Sleep(ctx, pause) {
			return nil, err
		}
	}
}

func newRevokeCommand(env *term.Env) *cobra.Command {
	var id int64
	cmd := &cobra.Command{
		Use:     "revoke ID",
		Aliases: []string{"delete"},
		Short:   "Revoke a lease and delete its keys",
		Example: "  $ flotilla lease revoke 5577006791947779410",
		PreRunE: cmdline.Arg(0, &id, leaseID),
	}
	yes := cmdline.BindYes(cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		if err := env.ConfirmDelete(ctx, *yes, fmt.Sprintf("the lease %d with all its keys, locks and registrations", id)); err != nil {
			return err
		}
		result, err := ns.Leases.Revoke(ctx, id)
		if err != nil {
			return err
		}
		return env.Printf("deleted %d, revision %d\n", result.Deleted, result.Revision)
	})
}

func newGetCommand(env *term.Env) *cobra.Command {
	var id int64
	var get flotilla.GetLeaseOptions
	cmd := &cobra.Command{
		Use:     "get ID",
		Short:   "Show a lease's remaining time and keys",
		Example: "  $ flotilla lease get 5577006791947779410 --keys",
		PreRunE: cmdline.Arg(0, &id, leaseID),
	}
	out := output.Bind(env, cmd)
	cmd.Flags().BoolVar(&get.Keys, "keys", false, "list the attached keys")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		info, err := ns.Leases.Get(ctx, id, &get)
		if err != nil {
			return err
		}
		if out.JSON {
			return out.PrintJSON(output.Object{{"id", info.ID}, {"granted_ttl", info.GrantedTTL}, {"remaining_ttl", info.RemainingTTL}, {"keys?", info.Keys}})
		}
		if err := env.Printf("lease %d lasts another %s of %s\n", info.ID, info.RemainingTTL, info.GrantedTTL); err != nil {
			return err
		}
		for _, key := range info.Keys {
			if err := env.Println(term.Quote(key)); err != nil {
				return err
			}
		}
		return nil
	})
}

func newListCommand(env *term.Env) *cobra.Command {
	return api.NamespaceCommand(env, &cobra.Command{
		Use:   "list",
		Short: "List lease IDs",
		Long:  "Lists lease IDs, one per line.",
	}, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		for id, err := range ns.Leases.List(ctx) {
			if err != nil {
				return err
			}
			if err := env.Println(id); err != nil {
				return err
			}
		}
		return nil
	})
}
