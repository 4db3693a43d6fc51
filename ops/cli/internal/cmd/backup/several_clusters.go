package backup

import (
	"context"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/ops/backup"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// targetLookupTime limits the wait for the target cluster's ID, which only improves an error message.
const targetLookupTime = 5 * time.Second

// askWhichCluster lists the latest backup of each cluster in a location, and returns a usage error. A new cluster with the old
// one's flags backs up to the same location at once, so the newest backup is usually the wrong one.
func (r *restoreOptions) askWhichCluster(ctx context.Context, at location, address string, folders []string) error {
	target := r.targetCluster(ctx)
	term.Writeln(r.env.Err, "The latest backup of each cluster:")
	for _, folder := range folders {
		set, err := backup.Open(ctx, at, folder)
		if err != nil {
			return err
		}
		what := "cluster " + set.Cluster()
		if set.Tenant == "" && set.Packed == nil { // a packed set counts only the tenants that have changed
			what += fmt.Sprintf(", %d tenants", len(set.Members))
		}
		if target != "" && set.Cluster() == target {
			what += ", the cluster that you are restoring into"
		}
		term.Writef(r.env.Err, "  %s (%s)\n", term.ShellQuote(at.path(folder)), what)
	}
	return exit.Usagef("%d clusters have backed up to %s: specify one of the backups above instead of the location", len(folders), address)
}

// targetCluster returns the ID of the cluster to restore into, or "" if it cannot be reached.
func (r *restoreOptions) targetCluster(ctx context.Context) string {
	client, err := r.admin.Connect()
	if err != nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, targetLookupTime)
	defer cancel()
	page, _ := client.ListTenants(ctx, &adminv1.ListTenantsRequest{PageSize: 1})
	return page.GetClusterId()
}
