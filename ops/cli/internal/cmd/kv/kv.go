// Package kv implements `flotilla kv`, which reads and writes keys.
package kv

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla kv`.
func NewCommand(env *term.Env) *cobra.Command {
	cmd := cmdline.Group("kv", "Read and write keys")
	cmdline.AddCommands(cmd, "Read and write",
		newGetCommand(env), newPutCommand(env), newAddCommand(env), newDeleteCommand(env), newRangeCommand(env), newTxnCommand(env), newWatchCommand(env))
	cmdline.AddCommands(cmd, "Manage TTLs", newTTLCommand(env), newExtendCommand(env), newSetTTLCommand(env), newRemoveTTLCommand(env))
	cmdline.AddCommands(cmd, "Manage a namespace's data", newCompactCommand(env), newExportCommand(env), newImportCommand(env))
	return cmd
}

// keyJSON returns the JSON output for a key, or nil if kv is nil.
func keyJSON(kv *flotilla.KeyValue) output.Object {
	if kv == nil {
		return nil
	}
	return output.Object{
		{"key?", []byte(kv.Key)},
		{"value?", kv.Value},
		{"create_revision", kv.CreateRevision},
		{"mod_revision", kv.ModRevision},
		{"version", kv.Version},
		{"lease?", kv.Lease},
	}
}

func newGetCommand(env *term.Env) *cobra.Command {
	var read flotilla.GetOptions
	cmd := &cobra.Command{
		Use:   "get KEY",
		Short: "Print a key's value",
		Long:  "Prints the raw value. On a terminal, it adds a newline and escapes control characters.",
		Example: `  $ flotilla kv get greeting
  $ flotilla kv get greeting --revision 7 -o json`,
	}
	out := output.Bind(env, cmd)
	cmd.Flags().Uint64Var(&read.Revision, "revision", 0, "revision to read; 0 means the latest")
	cmd.Flags().BoolVar(&read.Serializable, "serializable", false, "allow a stale read from any replica")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		kv, err := ns.KV.Get(ctx, args[0], &read)
		if err != nil {
			return err
		}
		if out.JSON {
			return out.PrintJSON(keyJSON(kv))
		}
		return output.Value(env, kv.Value)
	})
}

type rangeOptions struct {
	out   *output.Printer
	keys  flotilla.KeyRange
	read  flotilla.RangeOptions
	after string
	count bool
}

func newRangeCommand(env *term.Env) *cobra.Command {
	o := &rangeOptions{}
	cmd := &cobra.Command{
		Use:     "range",
		Aliases: []string{"list"},
		Short:   "List keys",
		Long:    "Lists keys in byte order, all from the same revision. -o json prints one key per line.",
		Example: `  $ flotilla kv range --prefix config/
  $ flotilla kv range --start a --end n --limit 10 --keys-only
  $ flotilla kv range --prefix config/ --limit 10 --after config/j
  $ flotilla kv range --prefix config/ --count`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return exit.Usage(exit.WithHint(
					errors.New("kv range does not accept a key argument"),
					fmt.Sprintf("To list keys with this prefix:\n  flotilla kv range --prefix %s\nTo read this key:\n  flotilla kv get %s", term.ShellQuote(args[0]), term.ShellQuote(args[0])),
				))
			}
			return nil
		},
	}
	o.out = output.Bind(env, cmd)
	f := cmd.Flags()
	f.StringVar(&o.keys.Prefix, "prefix", "", "include only keys with this prefix")
	f.StringVar(&o.keys.Start, "start", "", "start of the key range (inclusive)")
	f.StringVar(&o.after, "after", "", "start after this key, to continue a previous list")
	f.StringVar(&o.keys.End, "end", "", "end of the key range (exclusive)")
	f.Uint64Var(&o.read.Limit, "limit", 0, "maximum number of keys; 0 lists all")
	f.Uint64Var(&o.read.Revision, "revision", 0, "revision to read; 0 means the latest")
	f.BoolVar(&o.read.Serializable, "serializable", false, "allow a stale read from any replica")
	f.BoolVar(&o.read.Descending, "descending", false, "sort in descending order")
	f.BoolVar(&o.read.KeysOnly, "keys-only", false, "omit values")
	f.BoolVar(&o.count, "count", false, "print only the number of keys")
	return api.NamespaceCommand(env, cmd, o.run)
}

func (o *rangeOptions) run(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
	if o.after != "" {
		o.keys.Start = max(o.keys.Start, o.after+"\x00") // the next possible key
	}
	if o.count {
		n, err := ns.KV.Count(ctx, o.keys, &flotilla.GetOptions{Revision: o.read.Revision, Serializable: o.read.Serializable})
		if err == nil {
			err = o.out.Println(n)
		}
		return err
	}
	header := []string{"KEY", "REVISION", "VERSION", "VALUE"}
	if o.read.KeysOnly {
		header = header[:3]
	}
	shown, last := uint64(0), ""
	err := output.List(o.out, ns.KV.Range(ctx, o.keys, &o.read), header, func(found *flotilla.KeyValue) (any, []string) {
		shown, last = shown+1, found.Key
		row := []string{term.Quote(found.Key), output.Int(found.ModRevision), output.Int(found.Version), term.Quote(found.Value)}
		return keyJSON(found), row[:len(header)]
	})
	if err != nil || o.out.JSON || o.read.Limit == 0 || shown != o.read.Limit {
		return err
	}
	next := "--after"
	if o.read.Descending {
		next = "--end"
	}
	goOn := ": continue with " + next + " " + term.ShellQuote(last)
	if strings.Contains(last, "\x00") {
		goOn = "" // arguments cannot contain NUL
	}
	return term.Fprintf(o.out.Err, "stopped at the --limit of %d keys; there may be more%s\n", shown, goOn)
}

func newWatchCommand(env *term.Env) *cobra.Command {
	var keys flotilla.KeyRange
	var watch flotilla.WatchOptions
	var count uint64
	cmd := &cobra.Command{
		Use:   "watch [KEY]",
		Short: "Watch keys for changes",
		Long: `Prints one line for each change to a key or range: the revision, put or delete, the key and the
value. JSON output includes "expired" if the key's TTL or lease expired. The command runs until
interrupted, even across node restarts.`,
		Example: `  $ flotilla kv watch greeting
  $ flotilla kv watch --prefix config/ --from 7 -o json
  $ flotilla kv watch --prefix jobs/ --count 1   # wait for the next change`,
		PreRunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 1 {
				if keys != (flotilla.KeyRange{}) {
					return exit.Usagef("a key cannot be combined with --prefix, --start or --end")
				}
				keys = flotilla.OneKey(args[0])
			}
			return nil
		},
	}
	out, f := output.Bind(env, cmd), cmd.Flags()
	f.StringVar(&keys.Prefix, "prefix", "", "include only keys with this prefix")
	f.StringVar(&keys.Start, "start", "", "start of the key range (inclusive)")
	f.StringVar(&keys.End, "end", "", "end of the key range (exclusive)")
	f.Uint64Var(&watch.From, "from", 0, "first revision to show; 0 means the next revision")
	f.BoolVar(&watch.PrevKV, "prev", false, "include the previous value (with -o json)")
	f.BoolVar(&watch.NoPut, "no-put", false, "omit puts")
	f.BoolVar(&watch.NoDelete, "no-delete", false, "omit deletes")
	f.Uint64Var(&count, "count", 0, "exit after this many changes; 0 means no limit")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		reported := ""
		watch.Interrupted = func(err error) {
			if text := exit.Describe(err); text != reported {
				reported = text
				env.Note("watch interrupted, retrying:", text)
			}
		}
		return output.Follow(ctx, ns.KV.Watch(ctx, keys, &watch), count, func(event *flotilla.Event) error {
			reported = ""
			return printEvent(out, event)
		})
	})
}

func printEvent(out *output.Printer, event *flotilla.Event) error {
	kind := "put"
	if event.Deleted {
		kind = "delete"
	}
	if out.JSON {
		return out.PrintJSON(output.Object{{"type", kind}, {"kv", keyJSON(event.KV)}, {"prev_kv?", keyJSON(event.PrevKV)}, {"expired?", event.Expired}})
	}
	line := fmt.Sprintf("%d %s %s", event.KV.ModRevision, kind, term.Quote(event.KV.Key))
	if !event.Deleted {
		line += " " + term.Quote(event.KV.Value)
	}
	return out.Println(line)
}
