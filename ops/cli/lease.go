package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy/timespan"
)

func newLeaseCommand(env *Env) *cobra.Command {
	return group("lease", "Begin, keep alive and end leases",
		newLeaseGrantCommand(env), newLeaseKeepAliveCommand(env), newLeaseRevokeCommand(env),
		newLeaseGetCommand(env), newLeaseListCommand(env))
}

// leaseID reads the id of a lease as commands print it.
func leaseID(text string) (int64, error) {
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil || id <= 0 {
		return 0, usageError{fmt.Errorf("%q is not the id of a lease: it is a number greater than 0", text)}
	}
	return id, nil
}

func newLeaseGrantCommand(env *Env) *cobra.Command {
	var grant flotilla.GrantOptions
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:   "grant TTL",
		Short: "Begin a lease, and print its id",
		Long: `Begins a lease that ends after TTL unless it is kept alive. Keys are attached
to it with kv put --lease, and are deleted when it ends. TTL is a duration such
as 30s or 1h, in whole seconds; a plain number is seconds.`,
		Example: `  $ flotilla lease grant 30s
  $ flotilla kv put workers/7 10.0.0.7:80 --lease "$(flotilla lease grant 30s)"`,
		Args: args(cobra.ExactArgs(1)),
		PreRunE: func(_ *cobra.Command, args []string) (err error) {
			if ttl, err = timespan.Parse(args[0]); err != nil { // plain seconds are as etcdctl takes them
				return usageError{fmt.Errorf("the TTL: %w", err)}
			}
			return nil
		},
	}
	output := bindOutput(cmd)
	cmd.Flags().Int64Var(&grant.ID, "id", 0, "id of the lease; 0 lets the server choose")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		granted, err := ns.Leases.Grant(ctx, ttl, &grant)
		if err != nil {
			return err
		}
		return printAnswer(env, output.json(), object{{"id", granted.ID}, {"ttl", granted.TTL}}, "%d\n", granted.ID)
	})
}

func newLeaseKeepAliveCommand(env *Env) *cobra.Command {
	var ids []int64
	var once bool
	cmd := &cobra.Command{
		Use:   "keep-alive ID...",
		Short: "Keep leases alive until interrupted",
		Long: `Keeps leases alive until it is interrupted, or until the server says that one of them has
ended. It goes on over an outage of any length, because leases stand still while no server runs.`,
		Example: `  $ flotilla lease keep-alive 5577006791947779410
  $ flotilla lease keep-alive --once 5577006791947779410`,
		Args: args(cobra.MinimumNArgs(1)),
		PreRunE: func(_ *cobra.Command, args []string) error {
			for _, arg := range args {
				id, err := leaseID(arg)
				if err != nil {
					return err
				}
				ids = append(ids, id)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&once, "once", false, "renew them once, and return")
	return lastingCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string, says *interruptions) error {
		if once {
			says.stop()
		}
		keeping, cancel := context.WithCancel(ctx)
		defer cancel()
		lost := make(chan error, len(ids))
		for _, id := range ids {
			lease, err := ns.Leases.Resume(ctx, id)
			if err != nil {
				return err
			}
			tellf(env.Out, "lease %d lasts %s from now on\n", id, lease.TTL())
			go func() { lost <- keepAlive(keeping, ns.Leases, lease) }()
		}
		if once {
			return nil
		}
		if err := <-lost; ctx.Err() == nil {
			return err
		}
		return nil // it was interrupted
	})
}

// keepAlive returns when the server says that a lease has ended. The SDK gives a lease up once it could not be renewed for
// its TTL, as an owner must; but the server may still have it.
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

// resumeLease holds a lost lease again, over any outage and refusal that may pass.
func resumeLease(ctx context.Context, leases *flotilla.Leases, lost *flotilla.Lease) (*flotilla.Lease, error) {
	var waits patience
	longest := min(lost.TTL()/3, resumePauseMax) // so that it is renewed in time once the server is back
	for pause := resumePauseFirst; ; pause = min(2*pause, longest) {
		lease, err := leases.Resume(ctx, lost.ID())
		if err == nil || errors.Is(err, flotilla.ErrLeaseNotFound) || !waits.goesOn(err) {
			return lease, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(pause):
		}
	}
}

func newLeaseRevokeCommand(env *Env) *cobra.Command {
	var id int64
	cmd := &cobra.Command{
		Use:     "revoke ID",
		Short:   "End a lease and delete its keys",
		Example: "  $ flotilla lease revoke 5577006791947779410",
		Args:    args(cobra.ExactArgs(1)),
		PreRunE: func(_ *cobra.Command, args []string) (err error) {
			id, err = leaseID(args[0])
			return err
		},
	}
	yes := bindYes(cmd)
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		if err := sure(ctx, env, *yes, fmt.Sprintf("the lease %d with all its keys, locks and registrations", id)); err != nil {
			return err
		}
		result, err := ns.Leases.Revoke(ctx, id)
		if err != nil {
			return err
		}
		return sayf(env.Out, "deleted %d, revision %d\n", result.Deleted, result.Revision)
	})
}

func newLeaseGetCommand(env *Env) *cobra.Command {
	var id int64
	var get flotilla.GetLeaseOptions
	cmd := &cobra.Command{
		Use:     "get ID",
		Short:   "Tell how long a lease lasts, and its keys",
		Example: "  $ flotilla lease get 5577006791947779410 --keys",
		Args:    args(cobra.ExactArgs(1)),
		PreRunE: func(_ *cobra.Command, args []string) (err error) {
			id, err = leaseID(args[0])
			return err
		},
	}
	output := bindOutput(cmd)
	cmd.Flags().BoolVar(&get.Keys, "keys", false, "list the keys that are attached to it")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		info, err := ns.Leases.Get(ctx, id, &get)
		if err != nil {
			return err
		}
		if output.json() {
			return printJSON(env.Out, object{{"id", info.ID}, {"granted_ttl", info.GrantedTTL}, {"remaining_ttl", info.RemainingTTL}, {"keys?", info.Keys}})
		}
		if err := sayf(env.Out, "lease %d lasts another %s of %s\n", info.ID, info.RemainingTTL, info.GrantedTTL); err != nil {
			return err
		}
		for _, key := range info.Keys {
			if err := say(env.Out, printable([]byte(key))); err != nil {
				return err
			}
		}
		return nil
	})
}

func newLeaseListCommand(env *Env) *cobra.Command {
	return namespaceCommand(&cobra.Command{
		Use:   "list",
		Short: "List the ids of the leases",
		Long:  "Lists the ids of the leases, one a line.",
		Args:  args(cobra.NoArgs),
	}, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		for id, err := range ns.Leases.List(ctx) {
			if err != nil {
				return err
			}
			if err := say(env.Out, id); err != nil {
				return err
			}
		}
		return nil
	})
}
