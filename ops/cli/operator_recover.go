package cli

import (
	"crypto/rand"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/datadir"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

func newOperatorRecoverCommand(env *Env) *cobra.Command {
	var dataDir string
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Get a new owner credential through a node's data directory",
		Long: `Prints a new owner credential, for when all others are lost. It needs no credential:
run it on the machine of a node, as a user who can write to the data directory.

A running node activates the credential within a few seconds, and a stopped node when
it starts. The cluster must have a quorum. Other credentials stay valid, and the audit
log records the new one.`,
		Example: "  $ sudo flotilla operator recover --data-dir /var/lib/flotilla",
		Args:    args(cobra.NoArgs),
		RunE: func(*cobra.Command, []string) error {
			key, secret, err := auth.GenerateOperatorKey("recovered-"+strings.ToLower(rand.Text()[:8]), rand.Reader)
			if err != nil {
				return err
			}
			hash := key.Hash()
			if err := datadir.RequestOwner(dataDir, datadir.NewOwner{Name: key.Name(), SecretHash: hash[:]}); err != nil {
				return err
			}
			tell(env.Err, "The node activates this credential within a few seconds, or when it starts. It is shown only once:")
			return say(env.Out, secret)
		},
	}
	cmd.Flags().StringVar(&dataDir, "data-dir", dataDirDefault, "directory of the node's data")
	return cmd
}
