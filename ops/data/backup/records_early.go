package backup

import (
	"context"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// ContinueEarlyTenants prepares the tenants that were restored before their cluster to get their usage and audit log back. done
// has the plans of the tenants that are already restored. It returns how many of them it has prepared.
func (c *Copier) ContinueEarlyTenants(ctx context.Context, records *RecordsPlan, done []*TenantPlan) (prepared int, err error) {
	slices.Sort(records.early)
	early := slices.DeleteFunc(slices.Clone(done), func(plan *TenantPlan) bool {
		_, found := slices.BinarySearch(records.early, plan.Tenant)
		return !found
	})
	for i, plan := range early {
		if err := c.continueEarlyTenant(ctx, records, plan); err != nil {
			return i, &MemberError{Member: plan.Tenant, Err: err}
		}
		c.progress(uint64(i+1), uint64(len(early)), "tenants that were restored earlier")
	}
	return len(early), nil
}

func (c *Copier) continueEarlyTenant(ctx context.Context, records *RecordsPlan, plan *TenantPlan) error {
	send := func(early *adminv1.EarlyTenant) error {
		early.Tenant, early.State = plan.Tenant, plan.state
		_, err := retry(ctx, c, c.Cluster.WriteRecords, &adminv1.WriteRecordsRequest{ClusterId: records.begin.GetClusterId(), EarlyTenant: early})
		return err
	}
	for _, name := range plan.Set.Members {
		member, err := plan.Set.member(ctx, c.Place, name)
		if err != nil {
			return err
		}
		rows, err := c.storageRows(ctx, member)
		if err != nil {
			return err
		}
		if err := send(&adminv1.EarlyTenant{Namespace: member.Namespace, NamespaceState: member.State, Rows: rows}); err != nil {
			return err
		}
	}
	return send(&adminv1.EarlyTenant{})
}

// storageRows returns the rows of a namespace backup that record its storage usage. They are not part of the history.
func (c *Copier) storageRows(ctx context.Context, b *Found) (found []byte, err error) {
	var row internalv1.MovedRow
	for rows, err := range rowsOf(ctx, c.Place, c.Keys, partsOf([]*Found{b})[len(b.History):], 1) {
		if err != nil {
			return nil, err
		}
		if encoded, _ := protowire.ConsumeBytes(rows); proto.Unmarshal(encoded, &row) == nil && machine.Table(row.GetTable()) == machine.TableStoredHours {
			found = append(found, rows...)
		}
	}
	return found, nil
}
