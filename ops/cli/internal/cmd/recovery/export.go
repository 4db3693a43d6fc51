package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/backup"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/ops/data/setaside"
	"github.com/flotillakv/flotilla/tenancy"
)

// exportedShownMax is how many namespaces of a replica the table shows. JSON has all of them.
const exportedShownMax = 20

// runRecoverExport exports the set-aside replicas of a data directory as backups.
func runRecoverExport(ctx context.Context, out *output.Printer, dataDir, destination string) error {
	to, err := backup.ParseAddress(destination)
	if err != nil {
		return exit.Usagef("--export: %w", err)
	}
	replicas, err := setaside.List(dataDir)
	if err != nil {
		return err
	}
	if len(replicas) == 0 {
		if _, known, err := datadir.Recorded(dataDir); err == nil && !known {
			if _, err := os.Stat(setaside.Dir(dataDir)); err != nil {
				return exit.Usagef("%s is not the data directory of a node: specify it with --data-dir", dataDir)
			}
		}
		return out.PrintResult(exportToJSON(to, nil), "No replica is set aside in %s, so there is nothing to export.\n", dataDir)
	}
	results, err := setaside.Export(ctx, replicas, to, output.NewProgressBar(out.Env).Draw)
	if ctx.Err() != nil {
		return exit.ErrInterrupted
	}
	if err != nil {
		return err
	}
	var failures []error
	for _, r := range results {
		failures = append(failures, r.Failure)
		slices.SortStableFunc(r.Namespaces, func(a, b setaside.Namespace) int { return b.LastWrite.Compare(a.LastWrite) })
		for _, warning := range r.Warnings {
			out.Note(warning)
		}
	}
	if out.JSON {
		err = out.PrintJSON(exportToJSON(to, results))
	} else {
		err = printExport(out.Out, dataDir, to, results)
	}
	return errors.Join(append(failures, err)...)
}

// runDeleteSetAside deletes one set-aside replica. The command exists because the container image has no rm.
func runDeleteSetAside(ctx context.Context, env *term.Env, opts *recoverOptions) error {
	replicas, err := setaside.List(opts.dataDir)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(replicas, func(r setaside.Replica) bool { return filepath.Base(r.Path) == filepath.Base(opts.deleteAside) })
	if i < 0 {
		mentionSetAside(env, opts.dataDir)
		return exit.Usagef("--delete-set-aside: %s has no set-aside replica named %q", opts.dataDir, opts.deleteAside)
	}
	r := replicas[i]
	question := fmt.Sprintf("Replica %d of shard %d may hold the only copy of acknowledged writes. Delete it?", r.Replica, r.Shard)
	if !opts.yes && (!env.CanPrompt() || !env.Confirm(ctx, question, false)) {
		return errors.New("nothing was deleted: the replica may hold the only copy of acknowledged writes. Export it first, then confirm with --yes")
	}
	if err := r.Delete(); err != nil {
		return err
	}
	return opts.out.PrintDone("deleted " + r.Path)
}

// mentionSetAside warns about set-aside replicas, which a recovery does not use.
func mentionSetAside(env *term.Env, dataDir string) {
	replicas, _ := setaside.List(dataDir) // the recovery reports an unreadable data directory
	for _, r := range replicas {
		env.Notef("replica %d of shard %d was set aside with writes that its shard lost: %s", r.Replica, r.Shard, r.Path)
	}
	if len(replicas) > 0 {
		env.Notef("a recovery neither uses nor deletes set-aside replicas. To export them: flotilla recover --data-dir %s --export DIR", term.ShellQuote(dataDir))
	}
}

func exportToJSON(to backup.Address, results []setaside.Exported) output.Object {
	replicas := make([]output.Object, len(results))
	for i, r := range results {
		namespaces := make([]output.Object, len(r.Namespaces))
		for j, ns := range r.Namespaces {
			namespaces[j] = output.Object{
				{"tenant", ns.Tenant},
				{"namespace", ns.Name},
				{"id", uint64(ns.ID)},
				{"revision", ns.Revision},
				{"keys", ns.Keys},
				{"last_write?", ns.LastWrite},
				{"path", to.Folder(ns.Folder).String()},
			}
		}
		failure := ""
		if r.Failure != nil {
			failure = r.Failure.Error()
		}
		replicas[i] = output.Object{
			{"shard", r.Shard},
			{"replica", r.Replica.Replica},
			{"applied_index", r.AppliedIndex},
			{"last_write?", r.LastWrite},
			{"set_aside?", r.SetAside},
			{"file", r.Path},
			{"namespaces", namespaces},
			{"warnings?", r.Warnings},
			{"error?", failure},
		}
	}
	return output.Object{{"replicas", replicas}}
}

func printExport(w io.Writer, dataDir string, to backup.Address, results []setaside.Exported) error {
	var exported []setaside.Namespace
	var deletions []string
	for _, r := range results {
		if r.Failure != nil {
			continue
		}
		if err := printExportedReplica(w, to, r); err != nil {
			return err
		}
		exported = append(exported, r.Namespaces...)
		deletions = append(deletions, filepath.Base(r.Path))
	}
	if len(deletions) == 0 {
		return nil
	}
	printRestoreSteps(w, to, exported)
	fmt.Fprint(w, "When you no longer need the data, delete the set-aside replica. This clears the alert:\n\n")
	for _, name := range deletions {
		if err := term.Fprintf(w, "  flotilla recover --data-dir %s --delete-set-aside %s\n", term.ShellQuote(dataDir), term.ShellQuote(name)); err != nil {
			return err
		}
	}
	return nil
}

func printExportedReplica(w io.Writer, to backup.Address, r setaside.Exported) error {
	term.Writef(w, "Exported replica %d of shard %s, set aside at %s:\n\n", r.Replica.Replica, shardName(r.Shard), r.SetAside.Format(time.RFC3339))
	if len(r.Namespaces) == 0 {
		return term.Fprintf(w, "It holds no namespaces.\n\n")
	}
	var rows [][]string
	for _, ns := range r.Namespaces[:min(len(r.Namespaces), exportedShownMax)] {
		written := "-"
		if !ns.LastWrite.IsZero() {
			written = ns.LastWrite.Format(time.RFC3339)
		}
		rows = append(rows, []string{ns.Tenant + "/" + ns.Name, output.Int(ns.Keys), output.Int(ns.Revision), written, term.ShellQuote(to.Folder(ns.Folder).String())})
	}
	if err := output.Table(w, []string{"NAMESPACE", "KEYS", "REVISION", "LAST WRITE", "BACKUP"}, rows); err != nil {
		return err
	}
	if more := len(r.Namespaces) - len(rows); more > 0 {
		term.Writef(w, "and %d more with older writes: flotilla backup list %s\n", more, term.ShellQuote(to.String()))
	}
	return term.Fprintln(w)
}

// printRestoreSteps explains the special tenants, and shows how to restore one of the namespaces.
func printRestoreSteps(w io.Writer, to backup.Address, exported []setaside.Namespace) {
	var named, unknown, system *setaside.Namespace
	for i, ns := range slices.Backward(exported) {
		switch ns.Tenant {
		case setaside.UnknownTenant:
			unknown = &exported[i]
		case setaside.SystemTenant:
			system = &exported[i]
		default:
			named = &exported[i]
		}
	}
	if unknown != nil {
		term.Writef(w, "Namespaces under %s are named by number, because their names were not found.\n"+
			"The running node looks the names up within seconds: export again to use them.\n"+
			"Until you know who owns one, restore it only into a tenant of your own.\n\n", setaside.UnknownTenant)
	}
	if system != nil {
		term.Writef(w, "Namespaces under %s hold the cluster's own records, including secrets.\n"+
			"Restore them only into a tenant of your own.\n\n", setaside.SystemTenant)
	}
	example := cmp.Or(named, unknown, system)
	if example == nil {
		return
	}
	const suffix = "-recovered"
	target := "TENANT/recovered"
	if example == named {
		target = named.Tenant + "/" + named.Name[:min(len(named.Name), tenancy.NameBytesMax-len(suffix))] + suffix
	}
	term.Writef(w, "Restore a namespace next to the live one, then copy the keys that you need:\n\n  flotilla backup restore %s %s\n\n",
		term.ShellQuote(to.Folder(example.Folder).String()), target)
}
