package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// recordsPartBytes is the size of a WriteRecords call. It takes about ten sequential transactions.
const recordsPartBytes = 256 << 10

// RecordsPlan describes how the master keys and the records of a backup will be restored.
type RecordsPlan struct {
	// Omitted lists what the cluster will lack after the restore.
	Omitted []Omission
	// Pending is true if there are records or master keys to restore.
	Pending bool
	// Begun is true if the cluster already has tenant numbers for the backup's tenants.
	Begun bool
	// Done is true if an earlier run has restored the records of this backup, which is the last step of a restore.
	Done bool
	// LacksRootKey is true if the secrets are omitted because the cluster does not have the backup's root key.
	LacksRootKey bool

	// foreign is set if the backup is of another cluster.
	foreign bool
	records *Found
	begin   *adminv1.BeginClusterRestoreRequest
	// hasWrappedKeys is true if the backup has master keys that a root key encrypts.
	hasWrappedKeys bool
	// restore, offset and early are set by BeginRecords.
	restore []byte
	offset  uint64
	early   []string
}

// PlanWithoutRecords plans a restore of a set's tenants that brings back neither master keys nor records.
func (c *Copier) PlanWithoutRecords(ctx context.Context, set *Found, newKeys bool) (*RecordsPlan, error) {
	plan := &RecordsPlan{Omitted: set.Omissions(), begin: &adminv1.BeginClusterRestoreRequest{ClusterId: set.Cluster(), NewApiKeys: newKeys}}
	if set.Records != "" {
		plan.Omitted = set.omissionsWithoutRecords()
	}
	return plan, c.checkRecords(ctx, plan)
}

// PlanRecords plans the restore of a cluster set's master keys and records, without changing anything. Call BeginRecords and
// ContinueEarlyTenants before RestoreTenants, and RestoreRecords after it.
func (c *Copier) PlanRecords(ctx context.Context, set *Found, newKeys bool) (*RecordsPlan, error) {
	if set.Records == "" {
		return c.PlanWithoutRecords(ctx, set, newKeys)
	}
	m, err := Open(ctx, c.Place, set.Records)
	if errors.Is(err, ErrUnfinished) {
		err = isMissing(set.Records, set)
	}
	if err != nil {
		return nil, err
	}
	plan := &RecordsPlan{
		Omitted: slices.Clone(set.Omitted), records: &Found{Folder: set.Records, Manifest: m}, hasWrappedKeys: set.RootKey != "",
		begin: &adminv1.BeginClusterRestoreRequest{ClusterId: set.Cluster(), NewApiKeys: newKeys},
	}
	if plan.begin.State, err = c.clusterState(ctx, plan.records); err != nil {
		return nil, err
	}
	return plan, c.checkRecords(ctx, plan)
}

// clusterState reads the last part of the records.
func (c *Copier) clusterState(ctx context.Context, records *Found) ([]byte, error) {
	if records.IsRecords() && len(records.Parts) > 0 {
		for rows, err := range rowsOf(ctx, c.Place, c.Keys, []partOf{{records.Parts[len(records.Parts)-1], records}}, rowsBytesMax) {
			if state, n := protowire.ConsumeBytes(rows); err != nil || n == len(rows) {
				return state, err
			}
		}
	}
	return nil, &DamagedError{File: records.Folder + "/" + manifestName, Why: "is not the manifest of a cluster's records"}
}

// checkRecords completes a plan with what the cluster already has.
func (c *Copier) checkRecords(ctx context.Context, plan *RecordsPlan) error {
	target, err := c.clusterID(ctx)
	if err != nil {
		return err
	}
	if target == plan.begin.GetClusterId() { // nothing was lost
		plan.Omitted, plan.Begun = nil, true
		return nil
	}
	var found *adminv1.BeginClusterRestoreResponse
	if plan.begin.GetClusterId() != "" {
		plan.foreign, plan.begin.DryRun = true, true
		found, err = retry(ctx, c, c.Cluster.BeginClusterRestore, plan.begin)
		if err != nil {
			return err
		}
	}
	plan.Pending, plan.Begun = plan.records != nil && (!found.GetDone() || found.GetKeysPending()), found.GetBegun()
	plan.Done, plan.LacksRootKey = plan.records != nil && found.GetDone(), found.GetLacksRootKey()
	plan.Omitted = slices.DeleteFunc(plan.Omitted, func(o Omission) bool {
		if o.NeedsMasterKey() && plan.hasWrappedKeys && !plan.LacksRootKey {
			return true
		}
		switch o {
		case OmitsAWSAccessKeys:
			return found.GetHasAwsAccessKeys() || plan.begin.GetNewApiKeys()
		case OmitsPushSecrets, OmitsSSOSecrets:
			return found.GetHasSecrets()
		default:
			return false
		}
	})
	return nil
}

// BeginRecords restores the master keys, and reserves the tenants' numbers.
func (c *Copier) BeginRecords(ctx context.Context, plan *RecordsPlan) error {
	if plan.records == nil || !plan.foreign {
		return nil
	}
	plan.begin.DryRun = false
	found, err := retry(ctx, c, c.Cluster.BeginClusterRestore, plan.begin)
	if err != nil {
		return fmt.Errorf("begin the restore of the cluster: %w", err)
	}
	plan.restore, plan.offset, plan.Pending = found.GetRestore(), found.GetOffset(), !found.GetDone()
	plan.early = found.GetEarlyTenants()
	return nil
}

// RestoreRecords restores the audit log, usage and sessions. It continues where an earlier run has stopped.
func (c *Copier) RestoreRecords(ctx context.Context, plan *RecordsPlan) error {
	if !plan.Pending {
		return nil
	}
	if err := c.writeRecords(ctx, plan); err != nil {
		return fmt.Errorf("the tenants are restored, but the audit log, usage and sessions are incomplete: %w", err)
	}
	return nil
}

func (c *Copier) writeRecords(ctx context.Context, plan *RecordsPlan) error {
	chain, err := Chain(ctx, c.Place, plan.records)
	if err != nil {
		return err
	}
	parts := partsOf(chain)
	parts = parts[:len(parts)-1] // BeginRecords has sent the last
	all, at := uint64(rowsBytes(parts)), uint64(0)
	write := func(rows []byte, last bool) error {
		_, err := retry(ctx, c, c.Cluster.WriteRecords, &adminv1.WriteRecordsRequest{
			ClusterId: plan.begin.GetClusterId(), Restore: plan.restore, Offset: at, Rows: rows, Last: last, NewApiKeys: plan.begin.GetNewApiKeys(),
		})
		return err
	}
	for len(parts) > 0 && at+uint64(parts[0].RowsBytes) <= plan.offset {
		at, parts = at+uint64(parts[0].RowsBytes), parts[1:]
	}
	for rows, err := range rowsOf(ctx, c.Place, c.Keys, parts, recordsPartBytes) {
		if err != nil {
			return err
		}
		written := min(max(plan.offset, at)-at, uint64(len(rows)))
		if at, rows = at+written, rows[written:]; len(rows) == 0 {
			continue
		}
		if err := c.pace(ctx, len(rows)); err != nil {
			return err
		}
		if err := write(rows, false); err != nil {
			return err
		}
		at += uint64(len(rows))
		c.progress(at, all, "bytes of the audit log and usage")
	}
	return write(nil, true)
}
