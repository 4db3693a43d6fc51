package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// targetLookupTime limits the wait for the target cluster's ID, which is optional.
const targetLookupTime = 5 * time.Second

// askWhichCluster lists the latest backup of each cluster in a location, and returns a usage error. A new cluster with the old
// one's flags backs up to the same location at once, so the newest backup is usually the wrong one.
func (r *restoreOptions) askWhichCluster(ctx context.Context, at location, address string, folders []string) error {
	target := targetCluster(ctx, r.admin)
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
func targetCluster(ctx context.Context, admin *api.AdminOptions) string {
	client, err := admin.Connect()
	if err != nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, targetLookupTime)
	defer cancel()
	page, _ := client.ListTenants(ctx, &adminv1.ListTenantsRequest{PageSize: 1})
	return page.GetClusterId()
}

// candidates narrows a location's backups to those that a restore of the given namespace may choose from.
func (r *restoreOptions) candidates(ctx context.Context, at location, list []backup.Found, from string) ([]backup.Found, error) {
	names := make(map[string]bool)
	for _, b := range list {
		if b.Err == nil && (!b.IsSet() || b.Packed != nil) {
			names[b.Tenant+"/"+b.Namespace] = true
		}
	}
	if len(names) == 1 && !names["/"] { // choosePoint defaults to the only namespace, unless there is a packed set
		from = slices.Collect(maps.Keys(names))[0]
	}
	tenant, namespace, _ := strings.Cut(from, "/")
	if r.fromCluster != "" {
		list = slices.DeleteFunc(list, func(b backup.Found) bool {
			return b.Err == nil && (b.Cluster() != r.fromCluster || !b.IsSet() && (b.Tenant != tenant || b.Namespace != namespace))
		})
		if len(list) == 0 {
			return nil, exit.Usagef("%s has no backup of %s from cluster %s", at.address, from, r.fromCluster)
		}
	}
	if !r.at.IsZero() {
		return list, nil
	}
	list, skipped, err := newCopier(r.env, nil, at).SkipFutureDated(ctx, list, "", tenant, namespace)
	noteFutureDated(r.env, skipped)
	return list, err
}

// requireOneCluster returns a usage error if the backups of a namespace are from several clusters.
func requireOneCluster(list []backup.Found, address string) error {
	newest := make(map[string]time.Time)
	for _, b := range list {
		if b.Time.After(newest[b.Cluster()]) {
			newest[b.Cluster()] = b.Time
		}
	}
	if len(newest) < 2 {
		return nil
	}
	choices := make([]string, 0, len(newest))
	for _, cluster := range slices.Sorted(maps.Keys(newest)) {
		choices = append(choices, fmt.Sprintf("%s (last backup at %s)", cluster, newest[cluster].Format(time.RFC3339)))
	}
	return exit.Usagef("%d clusters have backed up %s/%s to %s: specify a backup's folder, or select a cluster with --from-cluster: %s",
		len(newest), list[0].Tenant, list[0].Namespace, address, strings.Join(choices, ", "))
}

// checkSource rejects a location's only tenant or namespace if --from names a different source. It also rejects another tenant's
// backup, unless --from or the backup's folder selects it.
func (r *restoreOptions) checkSource(at location, address, found, target string) error {
	foundTenant, _, _ := strings.Cut(found, "/")
	tenant, _, _ := strings.Cut(target, "/")
	switch {
	case r.from != "" && r.from != found:
		return exit.Usagef("%s has no backup of %s, only of %s: check the location and --from", address, r.from, found)
	case r.from == "" && foundTenant != tenant && !at.named:
		return exit.Usagef("%s has no backup of %s, only of another tenant: check the location, or add --from %s to restore that tenant's data", address, target, found)
	}
	return nil
}

// noteSource shows which backup a restore has chosen.
func noteSource(env *term.Env, b *backup.Found) {
	term.Writef(env.Err, "using backup %s (cluster %s, taken at %s)\n", b.Folder, b.Cluster(), b.Time.Format(time.RFC3339))
}

func noteFutureDated(env *term.Env, folders []string) {
	if len(folders) > 0 {
		env.Notef("skipped older backups that a wrong clock has dated in the future: %s", strings.Join(folders, ", "))
	}
}
