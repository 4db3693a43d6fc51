package cli

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newKVCompactCommand(env *Env) *cobra.Command {
	var revision uint64
	cmd := &cobra.Command{
		Use:     "compact REVISION",
		Short:   "Drop the revisions older than one",
		Example: "  $ flotilla kv compact 1200",
		Args:    args(cobra.ExactArgs(1)),
		PreRunE: func(_ *cobra.Command, args []string) (err error) {
			if revision, err = strconv.ParseUint(args[0], 10, 64); err != nil {
				return usageError{fmt.Errorf("%q is not a revision", args[0])}
			}
			return nil
		},
	}
	yes := bindYes(cmd)
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		if err := sure(ctx, env, *yes, fmt.Sprint("the history before revision ", revision)); err != nil {
			return err
		}
		if err := ns.KV.Compact(ctx, revision); err != nil {
			return err
		}
		return sayf(env.Out, "compacted: revisions before %d cannot be read any more\n", revision)
	})
}
