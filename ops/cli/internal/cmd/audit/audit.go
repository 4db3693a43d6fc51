// Package audit implements `flotilla audit`, which reads the audit log.
package audit

import (
	"context"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tenancy/timespan"
)

// NewCommand returns `flotilla audit`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("audit", "Read and export the audit log", newListCommand(env), newExportCommand(env))
}

const pageSizeMax = 1000

// filter holds the flags that select entries.
type filter struct{ req adminv1.ListAuditRequest }

// command adds the filter's flags to cmd, and completes it.
func (o *filter) command(out *output.Printer, cmd *cobra.Command, run api.RunFunc[api.AuditClient]) *cobra.Command {
	f := cmd.Flags()
	f.StringVar(&o.req.Tenant, "tenant", "", "for operators: filter by tenant name, including earlier tenants with this name")
	f.Uint64Var(&o.req.TenantNumber, "number", 0, "for operators: filter by tenant number, as shown by 'tenant get' and 'tenant list --removed'")
	f.StringVar(&o.req.Actor, "actor", "", "filter by actor, such as ann@example.com, operator:eve or key:acme/kvu2hbl4ykk5xtsq, or by IP address")
	f.StringVar(&o.req.Act, "action", "", "filter by a part of the action's name, such as APIKey or delete")
	f.StringVar(&o.req.Subject, "subject", "", "filter by the affected resource, such as a namespace name or key ID")
	f.Var(cmdline.Value("time", "", setTime(&o.req.StartTime)), "since", "only entries since this time or duration ago, such as 2026-03-01 or 24h")
	f.Var(cmdline.Value("time", "", setTime(&o.req.EndTime)), "until", "only entries before this time or duration ago")
	config.OnCommandLine(f, "tenant", "action", "subject", "until")
	return api.AuditCommand(out, cmd, run, "tenant", "number")
}

// setTime parses a bound. A duration of 0 means no bound.
func setTime(bound **timestamppb.Timestamp) func(string) error {
	return func(text string) error {
		if ago, err := timespan.Parse(text); err == nil && ago == 0 {
			*bound = nil
			return nil
		}
		var at cmdline.PastTime
		err := at.Set(text)
		*bound = timestamppb.New(at.Time)
		return err
	}
}

// pages visits up to limit matching entries, newest first.
func (o *filter) pages(ctx context.Context, client api.AuditClient, limit int, visit func([]*adminv1.AuditEntry) error) error {
	for {
		o.req.PageSize = uint32(min(limit, pageSizeMax))
		page, err := client.Page(ctx, &o.req)
		if err == nil {
			err = visit(page.GetEntries())
		}
		limit -= len(page.GetEntries())
		if o.req.PageToken = page.GetNextPageToken(); err != nil || o.req.GetPageToken() == "" || limit <= 0 {
			return err
		}
	}
}

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List administrative actions, newest first",
		Long: `Lists every change made by an operator or a tenant administrator, with its actor, time, target and
source address. The log is append-only, and each entry is committed together with its change. It
also lists the changes that signed-in people make to data, without the values.

With an operator credential, it lists the whole cluster. Otherwise, it lists your own tenant.`,
		Example: `  $ flotilla audit list --since 24h --action APIKey
  $ flotilla audit list --tenant acme --actor operator:eve        # as an operator`,
	}
	o, limit := &filter{}, cmd.Flags().Int("limit", 100, "maximum number of entries")
	return o.command(output.Bind(env, cmd), cmd, func(ctx context.Context, client api.AuditClient, out *output.Printer, _ []string) error {
		if *limit < 1 {
			return exit.Usagef("invalid --limit %d: must be at least 1", *limit)
		}
		var list []*adminv1.AuditEntry
		if err := o.pages(ctx, client, *limit, func(page []*adminv1.AuditEntry) error {
			list = append(list, page...)
			return nil
		}); err != nil {
			return err
		}
		header := columns(client, "TIME", "ACTOR", "FROM", "ACTION", "TENANT", "SUBJECT", "DETAIL")
		return output.Rows(out, list, header, func(e *adminv1.AuditEntry) []string {
			return columns(client, output.Timestamp(e.GetTime()), e.GetActor(), e.GetAddress(), e.GetAct(), e.GetTenant(), e.GetSubject(), e.GetDetail())
		})
	})
}

// columns returns a row, without the tenant's column in a tenant's own log.
func columns(client api.AuditClient, cells ...string) []string {
	const tenantColumn = 4
	if client.Own() {
		return slices.Delete(cells, tenantColumn, tenantColumn+1)
	}
	return cells
}
