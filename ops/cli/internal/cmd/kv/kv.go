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
	return cmdline.Group("kv", "Read and write keys",
		newGetCommand(env), newPutCommand(env), newAddCommand(env), newDeleteCommand(env),
		newRangeCommand(env), newTxnCommand(env), newWatchCommand(env), newCompactCommand(env), newExportCommand(env), newImportCommand(env))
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
		Long:  "Prints the value as it is. On a terminal it has a line end, and control characters are shown as escapes.",
		Example: `  $ flotilla kv get greeting
  $ flotilla kv get greeting --revision 7 -o json`,
	}
	out := output.Bind(env, cmd)
	cmd.Flags().Uint64Var(&read.Revision, "revision", 0, "revision to read at; 0 is the newest")
	cmd.Flags().BoolVar(&read.Serializable, "serializable", false, "read a replica that may lag")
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
		Use:   "range",
		Short: "List keys",
		Long:  "Lists keys in byte order, as of one revision. JSON is one key a line.",
		Example: `  $ flotilla kv range --prefix config/
  $ flotilla kv range --start a --end n --limit 10 --keys-only
  $ flotilla kv range --prefix config/ --limit 10 --after config/j
  $ flotilla kv range --prefix config/ --count`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return exit.Usage(exit.WithHint(
					errors.New("it takes no key"),
					fmt.Sprintf("for those that begin so:\n  flotilla kv range --prefix %s\nfor that one:\n  flotilla kv get %s", term.ShellQuote(args[0]), term.ShellQuote(args[0])),
				))
			}
			return nil
		},
	}
	o.out = output.Bind(env, cmd)
	f := cmd.Flags()
	f.StringVar(&o.keys.Prefix, "prefix", "", "keys that begin with this")
	f.StringVar(&o.keys.Start, "start", "", "keys from this one on")
	f.StringVar(&o.after, "after", "", "keys after this one, to go on where a list ended")
	f.StringVar(&o.keys.End, "end", "", "keys before this one")
	f.Uint64Var(&o.read.Limit, "limit", 0, "at most this many; 0 is all")
	f.Uint64Var(&o.read.Revision, "revision", 0, "revision to read at; 0 is the newest")
	f.BoolVar(&o.read.Serializable, "serializable", false, "read a replica that may lag")
	f.BoolVar(&o.read.Descending, "descending", false, "greatest first")
	f.BoolVar(&o.read.KeysOnly, "keys-only", false, "leave the values out")
	f.BoolVar(&o.count, "count", false, "print the number of keys alone")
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
	goOn := ": go on with " + next + " " + term.ShellQuote(last)
	if strings.Contains(last, "\x00") {
		goOn = "" // arguments cannot contain NUL
	}
	return term.Fprintf(o.out.Err, "%d keys shown, as --limit says; there may be more%s\n", shown, goOn)
}

func newWatchCommand(env *term.Env) *cobra.Command {
	var keys flotilla.KeyRange
	var watch flotilla.WatchOptions
	var count uint64
	cmd := &cobra.Command{
		Use:   "watch [KEY]",
		Short: "Print changes as they happen",
		Long: `Prints the changes of a key, or of a range of keys, one a line: revision, put or
delete, key and value. It goes on until it is ended, also when the node starts
again meanwhile.`,
		Example: `  $ flotilla kv watch greeting
  $ flotilla kv watch --prefix config/ --from 7 -o json
  $ flotilla kv watch --prefix jobs/ --count 1   # wait for the next change`,
		PreRunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 1 {
				if keys != (flotilla.KeyRange{}) {
					return exit.Usagef("name a key, or give --prefix, --start or --end: not both")
				}
				keys = flotilla.OneKey(args[0])
			}
			return nil
		},
	}
	out, f := output.Bind(env, cmd), cmd.Flags()
	f.StringVar(&keys.Prefix, "prefix", "", "keys that begin with this")
	f.StringVar(&keys.Start, "start", "", "keys from this one on")
	f.StringVar(&keys.End, "end", "", "keys before this one")
	f.Uint64Var(&watch.From, "from", 0, "first revision to show; 0 is the next one")
	f.BoolVar(&watch.PrevKV, "prev", false, "tell the value before, in JSON")
	f.BoolVar(&watch.NoPut, "no-put", false, "leave out writes")
	f.BoolVar(&watch.NoDelete, "no-delete", false, "leave out deletions")
	f.Uint64Var(&count, "count", 0, "end after so many changes; 0 is never")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		reported := ""
		watch.Interrupted = func(err error) {
			if text := exit.Describe(err); text != reported {
				reported = text
				env.Note("the watch is interrupted, and tries again:", text)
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
		return out.PrintJSON(output.Object{{"type", kind}, {"kv", keyJSON(event.KV)}, {"prev_kv?", keyJSON(event.PrevKV)}})
	}
	line := fmt.Sprintf("%d %s %s", event.KV.ModRevision, kind, term.Quote(event.KV.Key))
	if !event.Deleted {
		line += " " + term.Quote(event.KV.Value)
	}
	return out.Println(line)
}
