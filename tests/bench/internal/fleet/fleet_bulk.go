package fleet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// bulk backs up the cluster, deletes all tenants, and restores them.
func (f *fleet) bulk(ctx context.Context) error {
	place := filepath.Join(f.home, "backups")
	if err := os.RemoveAll(place); err != nil {
		return err
	}
	if _, err := f.command(ctx, "a backup before deleting all", "backup", "create", "--all", place); err != nil {
		return err
	}
	names, namespaces, err := f.allTenants(ctx)
	if err != nil {
		return err
	}
	deleteAll := func() error {
		cores, took, err := coresDuring(f.nodes[0], func() error { return f.deleteAll(ctx, names, namespaces) })
		if err != nil {
			return err
		}
		f.note("tenants deleted per second, with their data", float64(len(names))/took.Seconds(), "")
		f.note("cluster CPU per deleted tenant", cores*took.Seconds()/float64(len(names)), "s")
		return nil
	}
	if f.Opts.ProfileDir == "" {
		err = deleteAll()
	} else {
		err = f.Diagnose(ctx, fmt.Sprint("delete-", f.result.Tenants), harness.URLOf(f.nodes[0], "--listen-ops"), deleteAll)
	}
	if err != nil {
		return err
	}
	began := time.Now()
	if _, err := f.command(ctx, "restoring all", "backup", "restore", place, "--all", "--yes"); err != nil {
		return err
	}
	f.note("tenants restored per second", float64(len(names))/time.Since(began).Seconds(), "")
	some := f.someTenants()
	return harness.InParallel(ctx, harness.TenantCallers, len(some), func(ctx context.Context, i int) error {
		found, err := f.kv[0].Range(f.as(ctx, some[i]), &flotillav1.RangeRequest{})
		if err == nil && len(found.GetKvs()) != fleetKeys {
			return fmt.Errorf("the restored tenant %s has %d keys", harness.TenantName(some[i]), len(found.GetKvs()))
		}
		return err
	})
}

// allTenants lists the cluster's tenants, and counts their namespaces.
func (f *fleet) allTenants(ctx context.Context) (names []string, namespaces int, err error) {
	for req := (&adminv1.ListTenantsRequest{}); ; {
		page, err := f.operator.ListTenants(ctx, req)
		if err != nil {
			return nil, 0, err
		}
		for _, tenant := range page.GetTenants() {
			names, namespaces = append(names, tenant.GetName()), namespaces+int(tenant.GetNamespaces())
		}
		if req.PageToken = page.GetNextPageToken(); req.GetPageToken() == "" {
			return names, namespaces, nil
		}
	}
}

// deleteAll deletes tenants without a grace period, and waits until the data of their namespaces is removed.
func (f *fleet) deleteAll(ctx context.Context, names []string, namespaces int) error {
	const perCall = 200
	purged, err := f.purged(ctx)
	if err != nil {
		return err
	}
	f.Progress.Begin("delete all tenants", namespaces, "namespaces")
	defer f.Progress.End()
	for part := range slices.Chunk(names, perCall) {
		if _, err := f.operator.DeleteTenants(ctx, &adminv1.DeleteTenantsRequest{Tenants: part, Grace: durationpb.New(0)}); err != nil {
			return err
		}
	}
	for goal := purged + namespaces; purged < goal; {
		if err := persist(ctx, func() error {
			<-time.After(100 * time.Millisecond)
			now, err := f.purged(ctx)
			if err != nil || now == purged {
				return errors.Join(errors.New("the data of deleted tenants is not being removed"), err)
			}
			f.Progress.Add(now - purged)
			purged = now
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// purged returns the number of namespaces whose data the nodes have removed since they started.
func (f *fleet) purged(ctx context.Context) (total int, err error) {
	for _, node := range f.nodes {
		metrics, err := harness.Metrics(ctx, harness.URLOf(node, "--listen-ops"))
		if err != nil {
			return 0, err
		}
		purged := metrics["flotilla_placement_purged_namespaces_total"]
		if len(purged) == 0 {
			return 0, errors.New("the node does not count purged namespaces")
		}
		total += int(purged[0].Value)
	}
	return total, nil
}
