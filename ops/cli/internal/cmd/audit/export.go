package audit

import (
	"bufio"
	"context"
	"encoding/csv"
	"errors"
	"io"
	"math"
	"regexp"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

func newExportCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export",
		Short: "Export the audit log as JSON lines or CSV",
		Long: `Writes all matching entries to stdout, newest first. It selects entries as 'audit list' does.
JSON lines contain the exact text. In CSV, control characters are escaped, and text that a
spreadsheet could run as a formula is prefixed with an apostrophe.`,
		Example: `  $ flotilla audit export > audit.jsonl
  $ flotilla audit export --format csv --since 2026-01-01 --until 2026-04-01 > audit.csv`,
	}
	o, asCSV := &filter{}, false
	cmd.Flags().Var(cmdline.Value("format", "jsonl", func(format string) error {
		if asCSV = format == "csv"; !asCSV && format != "jsonl" {
			return errors.New("expected jsonl or csv")
		}
		return nil
	}), "format", "jsonl or csv")
	config.OnCommandLine(cmd.Flags(), "format")
	return o.command(&output.Printer{Env: env}, cmd, func(ctx context.Context, client api.AuditClient, out *output.Printer, _ []string) error {
		write, written := jsonWriter(out.Out), 0
		if asCSV {
			write = csvWriter(out.Out, client)
		}
		err := o.pages(ctx, client, math.MaxInt, func(page []*adminv1.AuditEntry) error {
			written += len(page)
			return write(page)
		})
		if err != nil && written > 0 {
			env.Note("the export is incomplete: run it again")
		}
		return err
	})
}

func jsonWriter(to io.Writer) func([]*adminv1.AuditEntry) error {
	w := bufio.NewWriter(to)
	return func(page []*adminv1.AuditEntry) error {
		for _, entry := range page {
			if err := output.JSON(w, entry); err != nil {
				return err
			}
		}
		return w.Flush()
	}
}

// csvWriter writes the header with the first page, so that a rejected export prints nothing.
func csvWriter(to io.Writer, client api.AuditClient) func([]*adminv1.AuditEntry) error {
	w := csv.NewWriter(to)
	rows := [][]string{columns(client, "time", "actor", "address", "act", "tenant", "subject", "detail", "request_id", "id")}
	return func(page []*adminv1.AuditEntry) error {
		for _, e := range page {
			row := columns(client, e.GetTime().AsTime().Format("2006-01-02T15:04:05.000Z"), e.GetActor(), e.GetAddress(), e.GetAct(),
				e.GetTenant(), e.GetSubject(), e.GetDetail(), e.GetRequestId(), e.GetId())
			for i, text := range row {
				row[i] = csvCell(text)
			}
			rows = append(rows, row)
		}
		err := w.WriteAll(rows)
		rows = nil
		return err
	}
}

// formulaStart also matches after a semicolon, at which spreadsheets split cells in many locales.
var formulaStart = regexp.MustCompile(`(^|;)([\pZ"]*[-=+@－＝＋＠])`)

// csvCell makes user text safe for terminals and spreadsheets.
func csvCell(text string) string {
	return formulaStart.ReplaceAllString(term.EscapeLine(text), "$1'$2")
}
