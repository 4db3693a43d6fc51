package admin

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// ExportTenant implements AdminService.
func (h *operatorHandler) ExportTenant(ctx context.Context, req *adminv1.ExportTenantRequest) (*adminv1.ExportTenantResponse, error) {
	id, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	state, namespaces, err := h.catalog.ExportTenant(ctx, id)
	if err != nil {
		return nil, err
	}
	sources, err := h.catalog.NamespaceLocations(ctx, state.GetClusterId(), id)
	if err != nil {
		return nil, err
	}
	encoded, err := encodeState(state)
	return &adminv1.ExportTenantResponse{State: encoded, Namespaces: namespaces, Sources: sources}, err
}

func encodeState(state proto.Message) ([]byte, error) {
	encoded, err := proto.Marshal(state)
	if err != nil {
		return nil, fmt.Errorf("encode the state of a backup: %w", err)
	}
	return encoded, nil
}

// BeginTenantRestore implements AdminService.
func (h *operatorHandler) BeginTenantRestore(ctx context.Context, req *adminv1.BeginTenantRestoreRequest) (*adminv1.BeginTenantRestoreResponse, error) {
	restore, err := restoredTenant(req.GetTenant(), req.GetState())
	if err != nil {
		return nil, err
	}
	if req.GetNewApiKey() {
		restore.Keys, restore.Backup.Record.EtcdUser = nil, nil
	}
	found, err := h.catalog.BeginTenantRestore(ctx, restore, req.GetDryRun())
	return &adminv1.BeginTenantRestoreResponse{Replaces: found.Replaces, Namespaces: found.Namespaces, Done: found.Done, OtherBackup: found.Other}, err
}

// restoredTenant is a tenant as it was, with all of its API keys.
func restoredTenant(name string, state []byte) (restore backups.TenantRestore, err error) {
	if restore.ID, err = tenantID(name); err != nil {
		return restore, err
	}
	restore.Backup = &internalv1.TenantBackupState{}
	if proto.Unmarshal(state, restore.Backup) != nil || restore.Backup.GetRecord() == nil {
		return restore, &mvcc.InvalidError{Field: "state", Message: "is not a value from a tenant export"}
	}
	digest := sha256.Sum256(state)
	restore.Digest, restore.Keys = digest[:], restore.Backup.GetApiKeys()
	for _, issuer := range restore.Backup.GetIssuers().GetIssuers() { // the name of the tenant is in the tokens
		if more, ok := strings.CutPrefix(issuer.GetAudience(), auth.AudiencePrefix+restore.Backup.GetTenant()); ok {
			issuer.Audience = auth.AudiencePrefix + name + more
		}
	}
	return restore, nil
}

// EndTenantRestore implements AdminService.
func (h *operatorHandler) EndTenantRestore(ctx context.Context, req *adminv1.EndTenantRestoreRequest) (*adminv1.EndTenantRestoreResponse, error) {
	restore, err := h.restoredWithKey(ctx, req.GetTenant(), req.GetState(), req.GetNewApiKey())
	if err != nil {
		return nil, err
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	return &adminv1.EndTenantRestoreResponse{}, h.catalog.EndTenantRestore(ctx, restore)
}

// restoredWithKey is restoredTenant, but replaces the tenant's credentials with key unless that is nil.
func (h *operatorHandler) restoredWithKey(ctx context.Context, name string, state []byte, key *adminv1.NewAPIKey) (backups.TenantRestore, error) {
	restore, err := restoredTenant(name, state)
	if err == nil && key != nil {
		if !auth.ValidID(key.GetId()) || len(key.GetSecretHash()) != auth.HashBytes {
			return restore, &mvcc.InvalidError{Field: "new_api_key", Message: "must contain an API key ID and the SHA-256 of its secret"}
		}
		restore.Backup.Record.EtcdUser = nil // its certificate is one of the old credentials
		restore.Keys = []*internalv1.APIKeyBackup{{Id: key.GetId(), Record: &internalv1.APIKeyRecord{
			SecretHash: key.GetSecretHash(), CreateTimeMs: uint64(h.now().UnixMilli()), CreatedBy: audit.ActorOf(ctx),
		}}}
	}
	return restore, err
}

// ExportOperators implements AdminService.
func (h *operatorHandler) ExportOperators(ctx context.Context, _ *adminv1.ExportOperatorsRequest) (*adminv1.ExportOperatorsResponse, error) {
	state, err := h.catalog.ExportOperators(ctx)
	if err != nil {
		return nil, err
	}
	encoded, err := encodeState(state)
	return &adminv1.ExportOperatorsResponse{State: encoded}, err
}

// RestoreOperators implements AdminService.
func (h *operatorHandler) RestoreOperators(ctx context.Context, req *adminv1.RestoreOperatorsRequest) (*adminv1.RestoreOperatorsResponse, error) {
	state := &internalv1.OperatorsBackupState{}
	if proto.Unmarshal(req.GetState(), state) != nil {
		return nil, &mvcc.InvalidError{Field: "state", Message: "is not a value from an operator export"}
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	restored, taken, err := h.catalog.RestoreOperators(ctx, state)
	return &adminv1.RestoreOperatorsResponse{Restored: restored, Taken: taken}, err
}
