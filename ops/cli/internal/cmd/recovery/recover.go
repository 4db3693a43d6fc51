// Package recovery implements `flotilla recover`, which recovers a cluster from quorum loss.
package recovery

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/ops/data/recovery"
	"github.com/flotillakv/flotilla/shards"
)

// recoverOptions holds the flags of `recover`.
type recoverOptions struct {
	dataDir     string
	with        []string
	after       string
	export      string
	deleteAside string
	lost        []string
	empty       []uint
	dryRun, yes bool
	quarantine  bool
	out         *output.Printer
}

// NewCommand returns `flotilla recover`.
func NewCommand(env *term.Env) *cobra.Command {
	opts := &recoverOptions{}
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover a cluster that has permanently lost its quorum",
		Long: `Turns a stopped node into the first node of a new cluster, keeping its tenants, keys, leases and
queues. Use it only if so many disks are permanently lost that the remaining nodes reject writes.
See docs/operate/troubleshooting.md for the full procedure.

Writes that the lost nodes acknowledged without this node are lost. If several nodes survive, create
a report on each with --dry-run -o json, and pass the other nodes' reports to the first with --with.
Each shard continues from its most complete replica. Then run the command on the other nodes, with
--after and the file that the first node wrote.

All other nodes are removed, and can rejoin only with empty data directories. If the command is
interrupted, run it again to resume.

It also recovers a node whose Raft log is damaged, if no quorum of other nodes is left to replace
its replicas. The node keeps its stored state and the log up to the damage.

Revisions and fencing tokens jump forward, based on the node's clock, so none repeats. Existing
watches fail with REVISION_COMPACTED. Forks to a time before the recovery are rejected. Earlier
fencing tokens and receipts become invalid, and locks stay taken for one TTL.

--dry-run exits with 1 if the recovery would be rejected, except with -o json.

With --export, the command recovers nothing and leaves the data directory unchanged. It exports the
replicas that the node has set aside because they hold committed writes that their shard lost. Each
namespace becomes a backup, which 'flotilla backup restore' restores next to the live namespace. The
node can keep running. Afterwards, delete the replica with --delete-set-aside.`,
		Example: `  $ flotilla recover --data-dir /var/lib/flotilla --dry-run
  $ flotilla recover --data-dir /var/lib/flotilla
  $ flotilla recover --data-dir /var/lib/flotilla --with n4.json,n5.json   # on n1, and then on n4 and n5
  $ flotilla recover --data-dir /var/lib/flotilla --after recovered.json
  $ flotilla recover --data-dir /var/lib/flotilla --export exported`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("export") { // even if it is empty, which must not start a recovery
				return runRecoverExport(cmd.Context(), opts.out, opts.dataDir, opts.export)
			}
			if cmd.Flags().Changed("delete-set-aside") {
				return runDeleteSetAside(cmd.Context(), env, opts)
			}
			mentionSetAside(env, opts.dataDir)
			return runRecover(cmd.Context(), env, opts)
		},
	}
	f := cmd.Flags()
	f.StringVar(&opts.dataDir, "data-dir", "flotilla-data", "the node's data directory")
	f.StringSliceVar(&opts.with, "with", nil, "comma-separated files with the output of --dry-run -o json from the other surviving nodes")
	f.StringVar(&opts.after, "after", "", "path to "+recovery.ReportFile+" from the data directory of the node that was recovered first")
	f.StringSliceVar(&opts.lost, "lost", nil, "comma-separated names of nodes to treat as permanently lost, even if their addresses respond")
	f.UintSliceVar(&opts.empty, "empty", nil, "comma-separated shard numbers to recreate empty if no replica survives")
	f.BoolVar(&opts.quarantine, "quarantine", false, "quarantine each namespace with a log entry that this binary cannot apply, and skip its writes from that entry on")
	f.BoolVar(&opts.dryRun, "dry-run", false, "show the node's data and what would be lost, and change nothing")
	f.BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt")
	f.StringVar(&opts.export, "export", "", "export the set-aside replicas as backups to this `location`, a directory or a bucket, instead of recovering")
	f.StringVar(&opts.deleteAside, "delete-set-aside", "", "permanently delete the set-aside replica with this file `name`, instead of recovering")
	config.OnCommandLine(f, "with", "after", "lost", "empty", "quarantine", "yes", "export", "delete-set-aside")
	for _, other := range []string{"with", "after", "lost", "empty", "quarantine", "dry-run"} {
		cmd.MarkFlagsMutuallyExclusive("export", "delete-set-aside", other)
	}
	cmd.MarkFlagsMutuallyExclusive("with", "after")
	opts.out = output.Bind(env, cmd)
	return cmd
}

var errNotRecovered = errors.New("nothing was changed: use --yes to confirm")

func runRecover(ctx context.Context, env *term.Env, opts *recoverOptions) (err error) {
	cfg := recovery.Config{DataDir: opts.dataDir, DryRun: opts.dryRun, Lost: opts.lost, Empty: opts.empty, Quarantine: opts.quarantine, Dial: env.Dial, Log: slog.New(slog.NewTextHandler(env.Err, &slog.HandlerOptions{Level: slog.LevelError}))}
	for _, file := range opts.with {
		report, err := readReport(file)
		if err != nil {
			return exit.Usagef("--with: %w", err)
		}
		cfg.With = append(cfg.With, report)
	}
	if opts.after != "" {
		if cfg.After, err = readReport(opts.after); err != nil {
			return exit.Usagef("--after: %w", err)
		}
	}
	cfg.Progress = output.NewProgressBar(env).Draw
	r, err := recovery.Open(ctx, cfg)
	if held, ok := errors.AsType[*datadir.LockedError](err); ok {
		return fmt.Errorf("process %d is using the data directory %s: if its shards have no quorum and the other nodes are permanently lost, stop it and run this again", held.PID, held.Path)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	report := r.Report()
	if !opts.out.JSON {
		if err := printRecovery(env.Out, report, opts.dryRun); err != nil {
			return err
		}
	}
	switch {
	case opts.dryRun && len(report.Obstacles) > 0 && !opts.out.JSON: // a JSON report is for --with, and most survivors cannot recover alone
		err = exit.StatusError(exit.Failed)
	case opts.dryRun:
	case len(report.Obstacles) == 0 && !opts.yes && (!env.CanPrompt() || !env.Confirm(ctx, "Accept the data loss and continue?", false)):
		err = errNotRecovered
	default:
		err = r.Run()
	}
	if opts.out.JSON {
		return errors.Join(err, output.JSON(env.Out, report))
	}
	if err != nil || opts.dryRun {
		return err
	}
	return printRecovered(env.Out, report, cfg.After != nil)
}

// readReport reads another node's recovery report.
func readReport(file string) (*recovery.Report, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	report := &recovery.Report{}
	if err := json.Unmarshal(text, report); err != nil || report.NodeID == "" {
		return nil, fmt.Errorf("%s is not a report from 'flotilla recover -o json'", file)
	}
	return report, nil
}

// printRecovery shows the surviving data and what would be lost. Set obstacles to list blockers if no error will
// report them.
func printRecovery(w io.Writer, r *recovery.Report, obstacles bool) error {
	names := map[string]string{r.NodeID: r.Node}
	var lost []string
	chosen := false // whether any shard has a source other than this node
	for _, other := range r.Others {
		names[other.NodeID] = other.Name
		if !other.Left {
			lost = append(lost, other.Name)
		}
	}
	for _, s := range r.Shards {
		chosen = chosen || s.Empty || s.Kept != "" && s.Kept != r.NodeID
	}
	header := []string{"SHARD", "LAST TERM", "LAST INDEX", "COMMITTED", "LAST WRITE", "OTHER VOTERS"}
	if chosen {
		header = append(header, "GOES ON FROM")
	}
	rows := make([][]string, 0, len(r.Shards))
	for _, s := range r.Shards {
		row := []string{shardName(s.Shard), "-", "-", "-", "-", cmp.Or(strings.Join(s.OtherVoters, ","), "-")}
		if s.Replica != 0 {
			row[1], row[2], row[3] = output.Int(s.LastTerm), output.Int(s.LastIndex), output.Int(s.CommittedIndex)
		}
		if s.LastWrite != nil {
			row[4] = s.LastWrite.Format(time.RFC3339)
		}
		from := cmp.Or(names[s.Kept], s.Kept)
		if s.Empty {
			from = "nothing"
		}
		if chosen {
			row = append(row, from)
		}
		rows = append(rows, row)
	}
	term.Writef(w, "Data of node %s in %s:\n\n", r.Node, r.DataDir)
	if err := output.Table(w, header, rows); err != nil {
		return err
	}
	printDamaged(w, r)
	printMissedMoves(w, r)
	switch {
	case len(r.Obstacles) > 0 && !obstacles:
		return nil
	case len(r.Obstacles) > 0:
		return term.Fprintf(w, "\nThe recovery would be rejected: %s.\n", strings.Join(r.Obstacles, "; "))
	case r.Begun:
		fmt.Fprint(w, "\nResuming an interrupted recovery of this directory.\n")
	default:
	}
	fmt.Fprint(w, "\nRevisions and fencing tokens will jump forward, and existing watches will fail\nwith REVISION_COMPACTED. Forks to a time before the recovery will be rejected.\n")
	if len(lost) == 0 {
		return nil
	}
	kept := "All data"
	if len(r.MissedMoves) > 0 {
		kept = "All other data"
	}
	err := term.Fprintf(w, `
%[2]s up to the last entries above is kept. These nodes will be removed: %[1]s.
Later writes that they acknowledged without this node are lost, and they cannot rejoin with their
old data. If they are still running, stop them permanently. If enough of their disks can be saved,
do not continue: start those nodes instead, and nothing is lost.
`, strings.Join(lost, ", "), kept)
	return err
}

// printMissedMoves names the namespaces whose move the surviving nodes have partly missed.
func printMissedMoves(w io.Writer, r *recovery.Report) {
	if r.MovesUnchecked {
		term.Writef(w, "\nThe namespaces of some shards are unknown, so a recently moved namespace may be lost without\nbeing listed here. Create all reports with this version, and pass them with --with.\n")
	}
	if len(r.MissedMoves) > 0 {
		term.Writef(w, "\nThe surviving replicas have missed part of a move, restore or deletion of these namespaces:\n")
	}
	for _, m := range r.MissedMoves {
		if m.RewindUndone {
			term.Writef(w, "  %s returns to its state before its last rewind.\n", m.Namespace)
		}
		switch {
		case m.Uncertain:
			term.Writef(w, "  %s may be lost. If it stays unavailable, delete it and restore it from a backup.\n", m.Namespace)
		case m.Lost:
			term.Writef(w, "  %[1]s is lost. After starting the cluster, run: flotilla backup restore LOCATION %[1]s\n", m.Namespace)
		default:
			term.Writef(w, "  %s continues from its copy on shard %d, which may lack recent writes.\n", m.Namespace, m.Shard)
		}
	}
}

// printDamaged lists the shards that may have lost writes on this node.
func printDamaged(w io.Writer, r *recovery.Report) {
	var damaged []string
	for _, s := range r.Shards {
		if at := s.HaltedAt; at != nil {
			term.Writef(w, "\nShard %d is halted at entry %d. With --quarantine, namespace ID %d loses its writes from that entry on.\n", s.Shard, at.Index, at.Namespace)
		}
		if s.RowsDiffer {
			term.Writef(w, "\nThe rows of shard %d differed from those of other replicas, so this replica may be corrupt.\n", s.Shard)
		}
		if s.Damaged {
			damaged = append(damaged, output.Int(s.Shard))
		}
	}
	if len(damaged) > 0 {
		term.Writef(w, `
The Raft log of these shards is damaged or missing: %s.
The table shows what is left. Later writes are lost unless another node has them,
even if they were acknowledged. They may include revocations of API keys.
`, strings.Join(damaged, ", "))
	}
}

func shardName(id uint64) string {
	if id == uint64(shards.SystemShard) {
		return output.Int(id) + " (system)"
	}
	return output.Int(id)
}

// printRecovered prints the next steps.
func printRecovered(w io.Writer, r *recovery.Report, followed bool) error {
	printMissedMoves(w, r) // uncommitted entries may have changed the list
	term.Writef(w, "\nNode %s now belongs to cluster %s. Start it as usual, then start new nodes\nwith empty data directories and --join.\n", r.Node, r.Recovered)
	needed := make(map[string]bool)
	for _, s := range r.Shards {
		needed[s.Kept] = true
	}
	var next []string
	for _, other := range r.Others {
		if needed[other.NodeID] {
			next = append(next, other.Name)
		}
	}
	if followed || len(next) == 0 {
		return nil
	}
	slices.Sort(next)
	return term.Fprintf(w, "\nSome shards continue from %s. Copy %s there, and run\n\n  flotilla recover --data-dir DIR --after %s\n",
		strings.Join(next, ", "), filepath.Join(r.DataDir, recovery.ReportFile), recovery.ReportFile)
}
