// Package audit implements `flotilla audit`, which reads the audit log.
package audit

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/config"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// NewCommand returns `flotilla audit`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("audit", "Read the audit log", newListCommand(env))
}

type listOptions struct {
	tenant, actor string
	number        uint64
	since         time.Duration
	limit         int
}

func newListCommand(env *term.Env) *cobra.Command {
	o := &listOptions{}
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List administrative actions, newest first",
		Long: `Lists every change made by an operator or a tenant administrator, with its actor, time, target and
source address. The log is append-only, and each entry is committed together with its change.`,
		Example: "  $ flotilla audit list --tenant acme --since 24h\n  $ flotilla audit list --actor operator:eve",
	}
	f := cmd.Flags()
	f.StringVar(&o.tenant, "tenant", "", "filter by tenant name, including earlier tenants with this name")
	config.OnCommandLine(f, "tenant")
	f.Uint64Var(&o.number, "number", 0, "filter by tenant number, as shown by 'tenant get' and 'tenant list --removed'")
	f.StringVar(&o.actor, "actor", "", "filter by actor, such as operator:eve")
	f.DurationVar(&o.since, "since", 0, "show only entries newer than this duration; 0 shows all")
	f.IntVar(&o.limit, "limit", 100, "maximum number of entries")
	return api.AdminCommand(env, cmd, o.run)
}

func (o *listOptions) run(ctx context.Context, client api.AdminClient, out *output.Printer, _ []string) error {
	if o.limit < 1 {
		return exit.Usagef("invalid --limit %d: must be at least 1", o.limit)
	}
	req := &adminv1.ListAuditRequest{Tenant: o.tenant, TenantNumber: o.number, Actor: o.actor}
	if o.since > 0 {
		req.StartTime = timestamppb.New(time.Now().Add(-o.since))
	}
	var list []*adminv1.AuditEntry
	for {
		req.PageSize = uint32(min(o.limit-len(list), 1000))
		page, err := client.ListAudit(ctx, req)
		if err != nil {
			return err
		}
		list = append(list, page.GetEntries()...)
		if req.PageToken = page.GetNextPageToken(); req.PageToken == "" || len(list) >= o.limit {
			break
		}
	}
	header := []string{"TIME", "ACTOR", "FROM", "ACTION", "TENANT", "SUBJECT", "DETAIL"}
	return output.Rows(out, list, header, func(e *adminv1.AuditEntry) []string {
		return []string{output.Timestamp(e.GetTime()), e.GetActor(), e.GetAddress(), e.GetAct(), e.GetTenant(), e.GetSubject(), term.Quote(e.GetDetail())}
	})
}
