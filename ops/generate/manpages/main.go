// Command manpages writes the man pages and shell completions to a directory, for `make release`:
//
//	go run ./ops/generate/manpages DIR
//
// SOURCE_DATE_EPOCH sets the date of the pages.
package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli"
	"github.com/flotillakv/flotilla/ops/version"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: manual DIR")
		os.Exit(2)
	}
	if err := write(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "manual:", err)
		os.Exit(1)
	}
}

func write(dir string) error {
	man, completion := filepath.Join(dir, "man"), filepath.Join(dir, "completion")
	if err := errors.Join(os.MkdirAll(man, 0o750), os.MkdirAll(completion, 0o750)); err != nil { //nolint:gosec // the user chooses the directory
		return err
	}
	root := cli.New(&cli.Env{LookupEnv: func(string) (string, bool) { return "", false }})
	root.DisableAutoGenTag = true
	err := errors.Join(
		root.GenBashCompletionFileV2(filepath.Join(completion, "flotilla.bash"), true),
		root.GenZshCompletionFile(filepath.Join(completion, "flotilla.zsh")),
		root.GenFishCompletionFile(filepath.Join(completion, "flotilla.fish"), true),
	)
	keepText(root)
	return errors.Join(err, doc.GenManTree(root, &doc.GenManHeader{Section: "1", Source: "Flotilla " + version.Number, Manual: "Flotilla"}, man))
}

// keepText preserves the formatting of the help of cmd and its subcommands. Man pages are generated from Markdown,
// which would drop <name>, treat * as emphasis and join the lines of a table.
func keepText(cmd *cobra.Command) {
	escape := strings.NewReplacer(`\`, `\\`, "*", `\*`, "_", `\_`, "<", `\<`, "[", `\[`, "`", "\\`", "~", `\~`, "|", `\|`).Replace
	var long strings.Builder
	indented := false
	for line := range strings.Lines(cmd.Long) {
		if now := strings.HasPrefix(line, "  "); now != indented && line != "\n" {
			long.WriteString("\n")
			indented = now
		}
		if indented {
			long.WriteString("  " + line)
		} else {
			long.WriteString(escape(line))
		}
	}
	cmd.Long = long.String()
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		_, usage := pflag.UnquoteUsage(f)
		f.Usage = escape(usage)
	})
	for _, below := range cmd.Commands() {
		keepText(below)
	}
}
