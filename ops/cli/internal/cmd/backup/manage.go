package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/backup"
)

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list LOCATION", Short: "List the backups in a directory or a bucket",
		Example: "  $ flotilla backup list backups",
	}
	out, locations := output.Bind(env, cmd), &locationFlags{}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		at, list, err := locations.find(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		return printBackups(out, at, list, "")
	}
	return cmd
}

// printBackups prints a list of backups. state is shown for backups without an error.
func printBackups(out *output.Printer, at location, list []backup.Found, state string) error {
	items := make([]backupJSON, 0, len(list))
	rows := make([][]string, 0, len(list))
	for _, b := range list {
		one := backupToJSON(at, b.Folder, b.Manifest, b.Err)
		items = append(items, one)
		path := term.ShellQuote(one.Path) // ready to paste into a shell
		row := []string{path, "", "", "", "", state}
		if b.Manifest != nil {
			row = []string{path, b.Time.Format(time.RFC3339), fmt.Sprint(b.Revision), fmt.Sprint(b.Keys), output.Bytes(float64(one.Bytes)), state}
		}
		if b.Manifest != nil && b.IsSet() {
			row[2], row[3] = "", fmt.Sprintf("of %d backups", one.Members)
			if b.Packed != nil {
				row[3] = packedText(b.Manifest)
			} else if b.IsRecords() {
				row[3] = "audit log and usage"
			}
		}
		row[5] = stateText(one, state)
		rows = append(rows, row)
	}
	return out.PrintEither(items, []string{"BACKUP", "TIME", "REVISION", "KEYS", "SIZE", "STATE"}, rows)
}

// stateText returns a backup's state, with the details that matter for copying or restoring it.
func stateText(b backupJSON, state string) string {
	if b.Error != "" {
		return b.Error
	}
	var words []string
	if state != "" {
		words = append(words, state)
	}
	if b.Encrypted {
		words = append(words, "encrypted")
	}
	if b.Base != "" {
		words = append(words, "based on "+b.Base)
	}
	if len(b.Missing) > 0 {
		words = append(words, "lacks "+strings.Join(b.Missing, " and "))
	}
	if len(b.Stale) > 0 {
		words = append(words, "has only an older copy of "+strings.Join(b.Stale, " and "))
	}
	if b.Tenant == "" && len(b.Omitted) > 0 { // every tenant backup has the same omissions
		words = append(words, "omits "+strings.Trim(fmt.Sprint(b.Omitted), "[]"))
	}
	return strings.Join(words, ", ")
}

type verifyOptions struct {
	out       *output.Printer
	locations locationFlags
}

func newVerifyCommand(env *term.Env) *cobra.Command {
	o := &verifyOptions{}
	cmd := &cobra.Command{
		Use: "verify LOCATION", Short: "Check that backups can be restored",
		Long: `Verifies the checksums of all files in one backup, or in all backups in LOCATION. This requires
neither a node nor a private key. With --identity, it also checks that the key decrypts the files.`,
		Example: "  $ flotilla backup verify backups",
	}
	o.out = output.Bind(env, cmd)
	o.locations.bindReading(cmd.Flags())
	return cmdline.Command(cmd, o.run)
}

func (o *verifyOptions) run(ctx context.Context, args []string) error {
	at, list, err := o.locations.find(ctx, args[0])
	if err != nil {
		return err
	}
	if len(list) == 0 {
		return fmt.Errorf("%s has no backups to verify", args[0])
	}
	list = backup.WithMembers(ctx, at, list)
	wrong, copier := 0, newCopier(o.out.Env, nil, at)
	for i := range list {
		b := &list[i]
		if b.Err == nil {
			b.Err = copier.Verify(ctx, b)
		}
		if b.Err != nil {
			wrong++
		}
	}
	if err := printBackups(o.out, at, list, "verified"); err != nil {
		return err
	}
	if wrong > 0 {
		return fmt.Errorf("%d of %d backups cannot be restored", wrong, len(list))
	}
	return nil
}

type pruneOptions struct {
	out         *output.Printer
	locations   locationFlags
	rules       backup.Rules
	yes, dryRun bool
}

func newPruneCommand(env *term.Env) *cobra.Command {
	o := &pruneOptions{}
	cmd := &cobra.Command{
		Use: "prune LOCATION", SuggestFor: []string{"delete", "del", "rm", "remove"}, Short: "Delete backups according to retention rules",
		Long: `Deletes the backups that no --keep-* rule retains. The rules apply separately to each namespace,
each tenant and the cluster. Backups that a retained backup depends on are also kept: the bases of
an incremental backup, and the namespace backups of a tenant backup. Renamed and archived folders
are kept too. The backups of a deleted namespace or tenant are deleted with the tenant and cluster
backups that contain them, unless they were taken separately.

The command prints its plan first. On a terminal, it asks for confirmation unless --yes is given.
Unfinished backups are deleted once they are a day old.`,
		Example: `  $ flotilla backup prune backups --keep-daily 7 --keep-weekly 5 --keep-monthly 12
  $ flotilla backup prune backups --keep-within 30d --dry-run`,
	}
	o.out = output.Bind(env, cmd)
	f := cmd.Flags()
	f.UintVar(&o.rules.Last, "keep-last", 0, "number of most recent backups to keep")
	f.DurationVar(&o.rules.Within, "keep-within", 0, "keep backups taken within this duration of the latest one, such as 30d")
	f.UintVar(&o.rules.Hourly, "keep-hourly", 0, "keep the last backup of each hour, for this many hours that have backups")
	f.UintVar(&o.rules.Daily, "keep-daily", 0, "keep the last backup of each day, for this many days")
	f.UintVar(&o.rules.Weekly, "keep-weekly", 0, "keep the last backup of each week, for this many weeks")
	f.UintVar(&o.rules.Monthly, "keep-monthly", 0, "keep the last backup of each month, for this many months")
	f.UintVar(&o.rules.Yearly, "keep-yearly", 0, "keep the last backup of each year, for this many years")
	f.BoolVar(&o.yes, "yes", false, "skip the confirmation prompt")
	f.BoolVar(&o.dryRun, "dry-run", false, "show the plan without deleting anything")
	return cmdline.Command(cmd, o.run)
}

func (o *pruneOptions) run(ctx context.Context, args []string) error {
	at, err := o.locations.open(ctx, args[0])
	if err != nil {
		return err
	}
	plan, err := backup.PlanPrune(ctx, at.Place, o.rules, time.Now())
	if errors.Is(err, backup.ErrNoRules) {
		return exit.Usagef("%w: specify at least one, such as --keep-daily 7 --keep-weekly 5", err)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return exit.Usage(err)
	}
	if err != nil {
		return err
	}
	if err := printPlan(o.out, at, plan); err != nil {
		return err
	}
	gone, bytes := 0, 0
	for _, b := range plan {
		if len(b.Keep) == 0 {
			gone++
			if b.Manifest != nil {
				bytes += b.Bytes()
			}
		}
	}
	what := fmt.Sprintf("%d of %d backups (%s)", gone, len(plan), output.Bytes(float64(bytes)))
	if o.dryRun || gone == 0 {
		o.out.Notef("nothing was deleted; the rules would delete %s", what)
		return nil
	}
	if err := o.out.ConfirmDelete(ctx, o.yes, what); err != nil {
		return err
	}
	deleted, bar := 0, output.NewProgressBar(o.out.Env)
	if err := backup.Prune(ctx, at.Place, plan, func(done, all uint64, unit string) {
		deleted++
		bar.Draw(done, all, unit)
	}); err != nil {
		return err
	}
	if deleted < gone {
		what = fmt.Sprintf("%d backups, and kept %d that newer backups may need", deleted, gone-deleted)
	}
	o.out.Notef("deleted %s", what)
	return nil
}

// printPlan shows whether each backup is kept or deleted.
func printPlan(out *output.Printer, at location, plan []backup.Fate) error {
	type fate struct {
		backupJSON
		Delete bool     `json:"delete"`
		Keep   []string `json:"keep,omitempty"`
	}
	items, rows := make([]fate, 0, len(plan)), make([][]string, 0, len(plan))
	for _, b := range plan {
		one := fate{backupToJSON(at, b.Folder, b.Manifest, b.Err), len(b.Keep) == 0, b.Keep}
		items = append(items, one)
		row := []string{term.ShellQuote(one.Path), "", "", "delete"}
		if b.Manifest != nil {
			row[1], row[2] = b.Time.Format(time.RFC3339), output.Bytes(float64(one.Bytes))
		}
		if !one.Delete {
			row[3] = "keep: " + strings.Join(b.Keep, ", ")
		}
		rows = append(rows, row)
	}
	return out.PrintEither(items, []string{"BACKUP", "TIME", "SIZE", "PLAN"}, rows)
}
