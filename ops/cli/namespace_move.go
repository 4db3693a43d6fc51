package cli

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/backup"
	"github.com/flotillakv/flotilla/ops/config"
	"github.com/flotillakv/flotilla/ops/textfile"
)

func newNamespaceMoveCommand(env *Env) *cobra.Command {
	opts, to, places := &adminOptions{}, &otherCluster{}, &placeFlags{}
	cmd := &cobra.Command{
		Use:   "move TENANT/NAMESPACE --to-context NAME",
		Short: "Move a namespace to another cluster while it is used",
		Long: `Copies a namespace to another cluster while it is used, has its callers wait for
the last changes, and hands it over with its revisions, history and leases. This
cluster then deletes the data, and tells callers where the namespace is. A
tenant that the other cluster does not have is made there, with its API keys.

Run it with --prepare first, and give the callers the addresses of both
clusters: etcd's Go client then follows the move by itself.

The move stops if the other cluster still grants access that this cluster has
revoked or suspended. AWS access keys for SQS do not work in the other cluster.

If the command ends early, run it again, or with --undo. It takes an owner's
credential of each cluster.`,
		Example: `  $ flotilla namespace move acme/live --to-context west --prepare
  $ flotilla namespace move acme/live --to-context west --address https://west.example.com:2379`,
		Args: args(cobra.ExactArgs(1)),
	}
	var move backup.Move
	var prepare, undo, force bool
	f := cmd.Flags()
	f.StringVar(&to.context, "to-context", "", "the other cluster: see 'flotilla context list'")
	f.StringVar(&to.opsURL, "to-ops-url", "", "base URL of the operators' port of the other cluster; separate several with commas")
	f.StringVar(&to.tokenFile, "to-operator-token-file", "", "file with an owner's credential of the other cluster")
	f.StringVar(&to.caFile, "to-ca-file", "", "authority in PEM that signed the other cluster's certificate (default: this machine's)")
	f.StringVar(&move.Address, "address", "", "where this cluster tells callers that the namespace is (default: the id of the other cluster)")
	f.BoolVar(&move.WithoutKeys, "without-keys", false, "go on although the other cluster has a tenant of this name that lacks API keys of this one")
	f.BoolVar(&move.AllowWiderAccess, "allow-wider-access", false, "continue although the other cluster grants access to the tenant that this cluster does not")
	yes := bindYes(cmd)
	f.BoolVar(&prepare, "prepare", false, "only make the tenant there, and reserve the name")
	f.BoolVar(&undo, "undo", false, "serve the namespace here again, after a move that has not finished")
	f.BoolVar(&force, "force", false, "with --undo: do not ask the other cluster, which is lost for good; if it is not, both may serve the namespace")
	for _, name := range []string{"address", "without-keys", "allow-wider-access", "prepare", "undo", "force"} {
		config.OnCommandLine(f, name)
	}
	cmd.MarkFlagsMutuallyExclusive("prepare", "undo")
	cmd.MarkFlagsMutuallyExclusive("to-context", "to-ops-url")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if move.Tenant, move.Namespace, err = namespaceArg(args[0]); err != nil {
			return err
		}
		if force && !undo {
			return usageError{errors.New("--force goes with --undo")}
		}
		if !force {
			if move.To, err = to.connect(env); err != nil {
				return err
			}
		}
		client, err := opts.connect(cmd, env)
		if err != nil {
			return err
		}
		move.From, move.Carrier = client, *carry(env, client, located{rate: places.rate})
		move.Warn = func(warning string) error {
			tell(env.Err, "flotilla: warning:", warning)
			if !prepare && !*yes && isPerson(env) && !newQuestions(env).yes(cmd.Context(), "Move "+args[0]+" anyway? (--yes skips this question)", false) {
				return errors.New("nothing was moved")
			}
			return nil
		}
		done := args[0] + " can move: give its callers the addresses of both clusters"
		switch {
		case prepare:
			err = move.Prepare(cmd.Context())
		case undo:
			done, err = args[0]+" stays in this cluster", move.Undo(cmd.Context(), force)
		default:
			return runMove(cmd, env, opts.output.json(), &move)
		}
		if err != nil {
			return err
		}
		return printDone(env, opts.output.json(), done)
	}
	opts.bind(f)
	places.bindRate(f)
	return cmd
}

func runMove(cmd *cobra.Command, env *Env, asJSON bool, move *backup.Move) error {
	moved, err := move.Run(cmd.Context())
	if err != nil {
		return err
	}
	how := ""
	if moved.Revision != 0 {
		how = fmt.Sprintf(" at revision %d; its callers waited for %s", moved.Revision, moved.Pause.Round(time.Millisecond))
	}
	return printAnswer(env, asJSON, object{
		{"tenant", move.Tenant}, {"namespace", move.Namespace}, {"revision", moved.Revision}, {"pause_ms", int(moved.Pause.Milliseconds())},
	}, "%s/%s has moved%s\n", move.Tenant, move.Namespace, how)
}

// otherCluster is the flags that name a second cluster. Nothing of it is taken from the context in use, or from the credential of the first.
type otherCluster struct{ context, opsURL, tokenFile, caFile string }

func (o otherCluster) connect(env *Env) (adminClient, error) {
	if o.context != "" {
		named, err := (&nodeChoice{context: contextFlag{name: o.context}}).find()
		if err != nil {
			return nil, usageError{err}
		}
		o.opsURL, o.tokenFile, o.caFile = named.OpsURL, cmp.Or(o.tokenFile, named.OperatorFile), cmp.Or(o.caFile, named.caFile)
	}
	if o.opsURL == "" || o.tokenFile == "" {
		return nil, usageError{errors.New("name the other cluster: give --to-ops-url and --to-operator-token-file, or a --to-context that has both")}
	}
	token, err := textfile.Read(o.tokenFile)
	if err != nil {
		return nil, usageError{fmt.Errorf("read the credential of the other cluster: %w", err)}
	}
	return newAdminClient(o.opsURL, o.caFile, strings.TrimSpace(string(token)), env.dialer())
}
