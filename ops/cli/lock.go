package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newLockCommand(env *Env) *cobra.Command {
	opts := &holdOptions{}
	var how flotilla.AcquireOptions
	cmd := &cobra.Command{
		Use:   "lock NAME [flags] -- COMMAND [ARG]...",
		Short: "Run a command under a lock, and see who holds locks",
		Long: `Waits for a lock, and runs a command while it is held. The command finds its fencing
token in FLOTILLA_FENCING_TOKEN. When it ends, or the lock is lost, all that it has
started is ended before others can have the lock, also if this process was stopped or
killed. Only what takes a session of its own (setsid), as daemons do, or runs as another
user goes on.

Its exit status is that of the command; 5 if the lock could not be had in time, or was
lost. A lock whose name is that of a subcommand stands behind the dashes:

  $ flotilla lock -- get ./command`,
		Example: `  $ flotilla lock reports -- ./make-report
  $ flotilla lock reports --wait 0 -- ./make-report   # not if somebody else makes it
  $ flotilla lock reports --wait 0 --at-least 1m -- ./make-report   # once, by whichever machine is first
  $ flotilla lock disk --permits 3 -- ./backup        # three at a time`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmd.Help()
			}
			if err := opts.parse(cmd, args); err != nil {
				return err
			}
			if how.AtLeast > opts.ttl && !cmd.Flags().Changed("ttl") { // others are kept out by the lease, once this process has ended
				opts.ttl = how.AtLeast.Truncate(time.Second) + time.Second
			}
			return runLock(cmd.Context(), env, opts, how)
		},
	}
	opts.bind(cmd.Flags())
	cmd.Flags().BoolVar(&how.Shared, "shared", false, "share the lock with others that do")
	cmd.Flags().IntVar(&how.Permits, "permits", 0, "let so many hold the lock at a time; all must say the same (default: one)")
	cmd.Flags().DurationVar(&how.AtLeast, "at-least", 0, "keep others out for so long, however soon the command ends")
	cmd.MarkFlagsMutuallyExclusive("shared", "permits")
	cmd.AddCommand(newLockGetCommand(env), newLockListCommand(env), newLockForceReleaseCommand(env))
	for _, sub := range cmd.Commands() {
		check := sub.Args
		sub.Args = func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() == 0 && (len(args) != 1 || !strings.HasPrefix(args[0], "-")) { // a lock's name may begin with a dash, and no command does
				return usageError{fmt.Errorf("to run a command under the lock %q, name it behind the dashes: flotilla lock -- %s COMMAND", cmd.Name(), cmd.Name())}
			}
			return check(cmd, args)
		}
	}
	return cmd
}

// printClaims prints the holders of a lock and the callers in line for it.
func printClaims(env *Env, l *flotilla.LockInfo) error {
	var rows [][]string
	for i, c := range slices.Concat(l.Holders, l.Waiters) {
		state := "holds"
		if i >= len(l.Holders) {
			state = "waits"
		}
		if c.Shared {
			state += ", shared"
		}
		rows = append(rows, []string{state, formatUint(c.Token), formatInt(c.Lease), timeText(timestamppb.New(c.Since))})
	}
	return printTable(env.Out, []string{"STATE", "TOKEN", "LEASE", "SINCE"}, rows)
}

// lockKind says in a word or two what a lock is.
func lockKind(l *flotilla.LockInfo) string {
	switch {
	case l.Election:
		return "election"
	case l.Permits > 0:
		return fmt.Sprintf("counted, %d", l.Permits)
	case l.Holders[0].Shared:
		return "shared"
	default:
		return "exclusive"
	}
}

func shownLock(l *flotilla.LockInfo) object {
	claims := func(list []flotilla.LockClaim) []object {
		shown := make([]object, len(list))
		for i, c := range list {
			shown[i] = object{{"token", c.Token}, {"lease", c.Lease}, {"shared", c.Shared}, {"since", c.Since}}
		}
		return shown
	}
	return object{
		{"name", l.Name},
		{"kind", lockKind(l)},
		{"holder_count", l.HolderCount},
		{"waiter_count", l.WaiterCount},
		{"holders", claims(l.Holders)},
		{"waiters", claims(l.Waiters)},
	}
}

func newLockGetCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "get NAME",
		Short:   "Tell who holds a lock, and who waits for it",
		Long:    "Tells who holds a lock and the first 100 of those who wait for it, in their order:\nwith which fencing token, on which lease, and since when. It prints nobody if the lock is free.",
		Example: "  $ flotilla lock get reports",
		Args:    args(cobra.ExactArgs(1)),
	}
	output := bindOutput(cmd)
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		held, err := ns.Locks.Get(ctx, args[0])
		switch {
		case err != nil:
			return err
		case !output.json():
			return printClaims(env, cmp.Or(held, &flotilla.LockInfo{}))
		case held == nil:
			return nil
		}
		return printJSON(env.Out, shownLock(held))
	})
}

func newLockListCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the locks that are held",
		Example: "  $ flotilla lock list --prefix jobs/",
		Args:    args(cobra.NoArgs),
	}
	output, prefix := bindOutput(cmd), bindPrefix(cmd, "locks")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		var all []*flotilla.LockInfo
		for held, err := range ns.Locks.List(ctx, *prefix) {
			if err != nil {
				return err
			}
			all = append(all, held)
		}
		header := []string{"NAME", "KIND", "HOLDERS", "WAITERS", "TOKEN", "LEASE", "SINCE"}
		return printList(env, output.json(), each(all), header, func(l *flotilla.LockInfo) (any, []string) {
			first := l.Holders[0]
			return shownLock(l), []string{
				printable([]byte(l.Name)), lockKind(l), strconv.Itoa(l.HolderCount), strconv.Itoa(l.WaiterCount), formatUint(first.Token), formatInt(first.Lease), timeText(timestamppb.New(first.Since)),
			}
		})
	})
}

func newLockForceReleaseCommand(env *Env) *cobra.Command {
	var token uint64
	cmd := &cobra.Command{
		Use:   "force-release NAME",
		Short: "Take a lock from all who hold it",
		Long: `Takes a lock from all who hold it, so that those who wait have it next. The
holders are not asked. They hear of it at once, and 'flotilla lock' ends its command; but
the next holder does not wait for that. Writes that carry the lock's fence are refused
from then on. It takes the permission admin.`,
		Example: "  $ flotilla lock force-release reports",
		Args:    args(cobra.ExactArgs(1)),
	}
	cmd.Flags().Uint64Var(&token, "token", 0, "take it from the holder with this fencing token alone, or put this one out of the line")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		released, err := ns.Locks.ForceRelease(ctx, args[0], &flotilla.ForceReleaseOptions{Token: token})
		if err != nil {
			return err
		}
		if len(released) == 0 {
			err = say(env.Out, "nobody held it")
		}
		for _, c := range released {
			err = sayf(env.Out, "put out the token %d, on the lease %d\n", c.Token, c.Lease)
		}
		return err
	})
}
