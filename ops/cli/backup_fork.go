package cli

import (
	"errors"
	"time"

	"github.com/spf13/cobra"
)

func newBackupForkCommand(env *Env) *cobra.Command {
	opts := &adminOptions{}
	cmd := &cobra.Command{
		Use:   "fork TENANT/NAMESPACE TENANT/NEW",
		Short: "Make a namespace of another one, as it is or as its keys were",
		Long: `Makes a new namespace that has all that another one has, which is used meanwhile. With --revision or --at its keys are as they
were then, as far as the history goes back; what else there is, such as queues, is as it is now. A key whose lease has ended since is
left out.`,
		Example: "  $ flotilla backup fork acme/live acme/yesterday --at 40m",
		Args:    args(cobra.ExactArgs(2)),
	}
	at, revision := moment{now: time.Now}, uint64(0)
	cmd.Flags().Var(&at, "at", "have the keys as they were at this time")
	cmd.Flags().Uint64Var(&revision, "revision", 0, "have the keys as they were at this revision")
	cmd.MarkFlagsMutuallyExclusive("at", "revision")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		tenant, namespace, err := namespaceArg(args[0])
		if err != nil {
			return err
		}
		toTenant, toNamespace, err := namespaceArg(args[1])
		if err != nil {
			return err
		}
		if toTenant == tenant && toNamespace == namespace {
			return usageError{errors.New("the fork needs a name of its own: 'backup rewind' brings a namespace back in place")}
		}
		client, err := opts.connect(cmd, env)
		if err != nil {
			return err
		}
		was, goesOn, err := carry(env, client, located{}).Fork(cmd.Context(), tenant, namespace, revision, at.Time, toTenant, toNamespace)
		if err != nil {
			return err
		}
		return printAnswer(env, opts.output.json(), object{{"tenant", toTenant}, {"namespace", toNamespace}, {"keys_revision", was}, {"revision", goesOn}},
			"%s has the keys of %s at revision %d, and goes on at revision %d\n", args[1], args[0], was, goesOn)
	}
	opts.bind(cmd.Flags())
	return cmd
}
