package api

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// An AuditClient reads the audit log of the cluster, or of the caller's own tenant.
type AuditClient struct {
	admin    adminv1connect.AdminServiceClient
	settings flotillav1connect.SettingsServiceClient
}

// AuditCommand completes cmd as a command that reads the audit log, without a timeout. It prefers an operator
// credential, unless the command line selects a tenant's. The flags in operatorOnly require an operator.
func AuditCommand(out *output.Printer, cmd *cobra.Command, run RunFunc[AuditClient], operatorOnly ...string) *cobra.Command {
	choose := bindOperatorOrTenant(out, cmd, "read your tenant's log", operatorOnly...)
	return withClient(cmd, out, func() (AuditClient, error) {
		switch at, operator, err := choose(); {
		case err != nil:
			return AuditClient{}, err
		case operator:
			return AuditClient{admin: clientAt(at, adminv1connect.NewAdminServiceClient)}, nil
		default:
			return AuditClient{settings: clientAt(at, flotillav1connect.NewSettingsServiceClient)}, nil
		}
	}, run)
}

// bindOperatorOrTenant adds the flags for both kinds of credentials, and returns a function that chooses between them.
func bindOperatorOrTenant(out *output.Printer, cmd *cobra.Command, ownHelp string, operatorOnly ...string) func() (at endpoint, operator bool, err error) {
	client, admin := bindBoth(out.Env, cmd, out, "for operators")
	own := cmd.Flags().Bool("own", false, ownHelp+", even if an operator credential is available")
	typed := func(names ...string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return config.Typed(cmd.Flags(), name) })
	}
	return func() (at endpoint, operator bool, err error) {
		asTenant := *own || typed("api-url", "api-key", "api-token-file")
		asOperator := typed(operatorOnly...) || typed("ops-url", "operator-token-file")
		if asTenant && asOperator {
			return at, false, exit.Usagef("--own and the --api flags cannot be combined with the flags for operators")
		}
		if !asTenant {
			admin.caFile = client.caFile
			token, _ := out.LookupEnv(OperatorTokenVariable)
			// An operator whose credential is missing must not mistake one tenant's data for the cluster's.
			configured := !admin.Explicit() && token+admin.tokenFile+admin.URL != ""
			if at, err = admin.endpoint(); err == nil || asOperator || configured || errors.Is(err, errOperatorFile) {
				return at, true, err
			}
		}
		at, noTenant := client.endpoint()
		if noTenant != nil {
			return at, false, errors.Join(noTenant, err)
		}
		return at, false, nil
	}
}

// Own reports whether the client reads only the caller's tenant. Its entries do not name the tenant.
func (c AuditClient) Own() bool { return c.settings != nil }

// Page returns one page. It waits out rate limits for up to CallTimeout.
func (c AuditClient) Page(ctx context.Context, req *adminv1.ListAuditRequest) (*adminv1.ListAuditResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	for {
		page, err := c.page(ctx, req)
		if wait := ErrorInfo(err).GetRetryAfter(); wait == nil || !pacing.Sleep(ctx, wait.AsDuration()) {
			return page, err
		}
	}
}

func (c AuditClient) page(ctx context.Context, req *adminv1.ListAuditRequest) (*adminv1.ListAuditResponse, error) {
	if !c.Own() {
		return c.admin.ListAudit(ctx, req)
	}
	own, err := c.settings.ListAudit(ctx, &flotillav1.ListAuditRequest{
		StartTime: req.GetStartTime(), EndTime: req.GetEndTime(), Actor: req.GetActor(), Act: req.GetAct(), Subject: req.GetSubject(),
		PageSize: req.GetPageSize(), PageToken: req.GetPageToken(),
	})
	page := &adminv1.ListAuditResponse{NextPageToken: own.GetNextPageToken()}
	for _, e := range own.GetEntries() {
		page.Entries = append(page.Entries, &adminv1.AuditEntry{
			Id: e.GetId(), Time: e.GetTime(), Actor: e.GetActor(), Address: e.GetAddress(), Act: e.GetAct(),
			Subject: e.GetSubject(), Detail: e.GetDetail(), RequestId: e.GetRequestId(),
		})
	}
	return page, err
}
