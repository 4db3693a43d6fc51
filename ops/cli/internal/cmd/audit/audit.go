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
	return cmdline.Group("audit", "Read the log of administrative acts", newListCommand(env))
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
		Short: "List administrative acts, the newest first",
		Long: `Lists who has done what, when, to whom and from where: every act of an operator
and of a tenant's administrators that has changed something. Entries are only ever
added, together with what they tell of.`,
		Example: "  $ flotilla audit list --tenant acme --since 24h\n  $ flotilla audit list --actor operator:eve",
	}
	f := cmd.Flags()
	f.StringVar(&o.tenant, "tenant", "", "only acts about this tenant, and others that had its name")
	config.OnCommandLine(f, "tenant")
	f.Uint64Var(&o.number, "number", 0, "only acts about the tenant of this number, which 'tenant get' and 'tenant list --removed' tell")
	f.StringVar(&o.actor, "actor", "", "only acts of this actor, as the list names it, such as operator:eve")
	f.DurationVar(&o.since, "since", 0, "only acts of the last so much time; 0 is all")
	f.IntVar(&o.limit, "limit", 100, "at most this many")
	return api.AdminCommand(env, cmd, o.run)
}

func (o *listOptions) run(ctx context.Context, client api.AdminClient, out *output.Printer, _ []string) error {
	if o.limit < 1 {
		return exit.Usagef("--limit is %d, and takes 1 or more", o.limit)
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
	header := []string{"TIME", "ACTOR", "FROM", "ACT", "TENANT", "SUBJECT", "DETAIL"}
	return output.Rows(out, list, header, func(e *adminv1.AuditEntry) []string {
		return []string{output.Timestamp(e.GetTime()), e.GetActor(), e.GetAddress(), e.GetAct(), e.GetTenant(), e.GetSubject(), term.Quote(e.GetDetail())}
	})
}
