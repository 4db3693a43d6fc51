package admin

import (
	"context"
	"crypto/sha256"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/services/push"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// clusterBackupHandler serves flotilla.admin.v1.ClusterBackupService.
type clusterBackupHandler struct {
	catalog *catalog.Catalog
	// pusher changes push targets. It is never started.
	pusher *push.Sender
}

// requireOwner rejects a request for secrets, unless the caller is an owner. With the master keys and a backup, an operator could
// act as any tenant.
func requireOwner(ctx context.Context, secrets bool) error {
	if secrets && intercept.RoleFrom(ctx) < signin.RoleOwner {
		return &signin.RoleError{Least: signin.RoleOwner}
	}
	return nil
}

// ReadRecords implements ClusterBackupService.
func (h *clusterBackupHandler) ReadRecords(ctx context.Context, req *adminv1.ReadRecordsRequest) (*adminv1.ReadRecordsResponse, error) {
	if err := requireOwner(ctx, req.GetSessions()); err != nil {
		return nil, err
	}
	if len(req.GetPageToken()) == 0 {
		return h.beginRecords(ctx, req.GetSince())
	}
	at, err := decodeOpaque("page_token", req.GetPageToken(), &internalv1.RecordsCursor{})
	if err != nil {
		return nil, err
	}
	part, err := h.catalog.ReadRecords(ctx, at, req.GetSessions())
	if err != nil {
		return nil, err
	}
	response := &adminv1.ReadRecordsResponse{}
	if response.History, err = encodeRecords(part.History); err != nil {
		return nil, err
	}
	if response.Rows, err = encodeRecords(part.Current); err != nil {
		return nil, err
	}
	if part.Next == nil {
		response.UnreachedShards = part.Unreached
		return response, nil
	}
	response.NextPageToken, err = encodeState(part.Next)
	return response, err
}

// beginRecords returns the first part, which has no records.
func (h *clusterBackupHandler) beginRecords(ctx context.Context, encoded []byte) (*adminv1.ReadRecordsResponse, error) {
	since, err := decodeOpaque("since", encoded, &internalv1.RecordsMark{})
	if err != nil {
		return nil, err
	}
	mark, first, err := h.catalog.BeginRecords(ctx, since)
	response := &adminv1.ReadRecordsResponse{Incremental: first.GetSince() != nil}
	if err != nil {
		return response, err
	}
	if response.Mark, err = encodeState(mark); err != nil {
		return nil, err
	}
	response.NextPageToken, err = encodeState(first)
	return response, err
}

// ExportCluster implements ClusterBackupService.
func (h *clusterBackupHandler) ExportCluster(ctx context.Context, req *adminv1.ExportClusterRequest) (*adminv1.ExportClusterResponse, error) {
	if err := requireOwner(ctx, req.GetSecrets()); err != nil {
		return nil, err
	}
	if req.GetSecrets() {
		if err := intercept.ConfirmSession(ctx); err != nil {
			return nil, err
		}
	}
	state, has, err := h.catalog.ExportCluster(ctx, req.GetSecrets())
	if err != nil {
		return nil, err
	}
	encoded, err := encodeState(state)
	return &adminv1.ExportClusterResponse{State: encoded, HasAwsAccessKeys: has.Pair, HasSecrets: has.Secrets, RootKeyId: masterkeys.RootKeyOf(state)}, err
}

// BeginClusterRestore implements ClusterBackupService.
func (h *clusterBackupHandler) BeginClusterRestore(ctx context.Context, req *adminv1.BeginClusterRestoreRequest) (*adminv1.BeginClusterRestoreResponse, error) {
	restore := backups.ClusterRestore{Backup: &internalv1.ClusterBackupState{ClusterId: req.GetClusterId()}}
	if len(req.GetState()) > 0 || !req.GetDryRun() {
		if proto.Unmarshal(req.GetState(), restore.Backup) != nil || restore.Backup.GetClusterId() != req.GetClusterId() {
			return nil, &mvcc.InvalidError{Field: "state", Message: "is not a value from an export of that cluster"}
		}
		digest := sha256.Sum256(req.GetState())
		restore.Digest = digest[:]
	}
	if req.GetNewApiKeys() {
		restore.Backup.PairKeys, restore.Backup.WrappedPairKeys = nil, nil
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	found, err := h.catalog.BeginClusterRestore(ctx, restore, req.GetDryRun())
	var early []string
	if err == nil && !req.GetDryRun() && !found.Done && found.Offset == 0 {
		early, err = h.catalog.EarlyTenants(ctx)
	}
	return &adminv1.BeginClusterRestoreResponse{
		Restore: restore.Digest, Begun: found.Begun, Offset: found.Offset, Done: found.Done, HasAwsAccessKeys: found.Keys.Pair, HasSecrets: found.Keys.Secrets,
		LacksRootKey: found.LacksRootKey, KeysPending: found.KeysPending, EarlyTenants: early,
	}, err
}

// WriteRecords implements ClusterBackupService.
func (h *clusterBackupHandler) WriteRecords(ctx context.Context, req *adminv1.WriteRecordsRequest) (*adminv1.WriteRecordsResponse, error) {
	if early := req.GetEarlyTenant(); early != nil {
		return &adminv1.WriteRecordsResponse{}, h.writeEarlyTenant(ctx, early)
	}
	records, err := decodeRecords(req.GetRows())
	if err != nil {
		return nil, err
	}
	return &adminv1.WriteRecordsResponse{}, h.catalog.WriteRecords(ctx, backups.RecordsWrite{
		ClusterID: req.GetClusterId(), Digest: req.GetRestore(), Offset: req.GetOffset(), End: req.GetOffset() + uint64(len(req.GetRows())),
		Records: records, Last: req.GetLast(), WithoutSessions: req.GetNewApiKeys(),
	})
}

func (h *clusterBackupHandler) writeEarlyTenant(ctx context.Context, early *adminv1.EarlyTenant) error {
	tenant, err := restoredTenant(early.GetTenant(), early.GetState())
	if err != nil {
		return err
	}
	if early.GetNamespace() == "" {
		return h.catalog.ContinueEarlyTenant(ctx, tenant)
	}
	if err := tenancy.ValidateName("namespace", early.GetNamespace()); err != nil {
		return err
	}
	state, err := backupState("namespace_state", early.GetNamespaceState())
	if err != nil {
		return err
	}
	rows, err := decodeRows(early.GetRows())
	if err != nil {
		return err
	}
	return h.catalog.RestoreEarlyStorage(ctx, tenant, early.GetNamespace(), state, rows)
}

// ResumePushTargets implements ClusterBackupService.
func (h *clusterBackupHandler) ResumePushTargets(ctx context.Context, req *adminv1.ResumePushTargetsRequest) (_ *adminv1.ResumePushTargetsResponse, err error) {
	var tenant tenancy.TenantID
	if req.GetTenant() != "" {
		if tenant, err = tenantID(req.GetTenant()); err != nil {
			return nil, err
		}
		if _, err := h.catalog.Tenant(ctx, tenant); err != nil {
			return nil, err
		}
	}
	return h.pusher.ResumeRestored(ctx, tenant, req.GetPageToken(), req.GetDryRun())
}

// encodeRecords encodes length-prefixed records, so that the output can be split between any two.
func encodeRecords(records []*internalv1.BackupRecord) (encoded []byte, err error) {
	for _, r := range records {
		if encoded, err = (proto.MarshalOptions{}).MarshalAppend(protowire.AppendVarint(encoded, uint64(proto.Size(r))), r); err != nil {
			return nil, fmt.Errorf("encode a backup record: %w", err)
		}
	}
	return encoded, nil
}

func decodeRecords(encoded []byte) (records []*internalv1.BackupRecord, err error) {
	for len(encoded) > 0 {
		one, n := protowire.ConsumeBytes(encoded)
		r := &internalv1.BackupRecord{}
		if n < 0 || proto.Unmarshal(one, r) != nil {
			return nil, &mvcc.InvalidError{Field: "rows", Message: "must be records that were read from a backup"}
		}
		records, encoded = append(records, r), encoded[n:]
	}
	return records, nil
}
