package cli

import (
	"runtime"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/version"
)

func newVersionCommand(env *Env) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Args:  args(cobra.NoArgs),
		RunE:  func(*cobra.Command, []string) error { return sayOwnVersion(env) },
	}
}

func sayOwnVersion(env *Env) error {
	return say(env.Out, "flotilla", version.String(), runtime.Version())
}

// addVersionFlag has --version print what the command does, in place of the help that the root answers with. Cobra's own flag
// takes a template for that, and in a program that runs templates the linker keeps every exported method.
func addVersionFlag(env *Env, root *cobra.Command) {
	wanted, help := root.Flags().BoolP("version", "v", false, "version for flotilla"), root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if *wanted {
			_ = sayOwnVersion(env) // as with the help, nobody is left to tell
			return
		}
		help(cmd, args)
	})
}
