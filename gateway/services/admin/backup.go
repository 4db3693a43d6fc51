package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/scheduling/yield"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// backupPartBytes is the approximate size of a backup part.
const backupPartBytes = 1 << 20

// BeginBackup implements AdminService.
func (h *operatorHandler) BeginBackup(ctx context.Context, req *adminv1.BeginBackupRequest) (*adminv1.BeginBackupResponse, error) {
	tenant, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	if n := len(req.GetRequestId()); n > mvcc.RequestIDBytesMax {
		return nil, &mvcc.TooLargeError{Limit: "request_id_bytes_max", Value: uint64(n), Max: mvcc.RequestIDBytesMax}
	}
	backup, err := h.catalog.BeginBackup(ctx, tenant, cmp.Or(req.GetNamespace(), "default"), req.GetRequestId())
	return &adminv1.BeginBackupResponse{Backup: backup.String()}, err
}

// ReadBackup implements AdminService.
func (h *operatorHandler) ReadBackup(ctx context.Context, req *adminv1.ReadBackupRequest) (*adminv1.ReadBackupResponse, error) {
	backup, err := backups.ParseBackup(req.GetBackup())
	if err != nil {
		return nil, err
	}
	since, err := backupState("since", req.GetSince())
	if err != nil {
		return nil, err
	}
	from := req.GetFrom()
	if req.GetOutline() { // begin after the keys and their history: the moments come last
		if from, err = proto.Marshal(&internalv1.ExportPlace{Table: uint32(machine.TableAges), Revision: math.MaxInt64}); err != nil {
			return nil, fmt.Errorf("encode the start times of a backup: %w", err)
		}
	}
	part, state, err := h.catalog.ReadBackup(ctx, backup, from, since, backupPartBytes)
	if err != nil {
		return nil, err
	}
	response := &adminv1.ReadBackupResponse{To: part.GetTo(), KeysDone: part.GetKeysDone(), Keys: part.GetKeys(), GoesOn: part.GetGoesOn()}
	response.Moments = momentsOf(part.GetRows(), state.GetState())
	if req.GetOutline() {
		part.Rows = nil
	}
	if response.History, response.Rows, err = encodeRows(part.GetRows()); err != nil || state == nil {
		return response, err
	}
	response.Revision, response.Time = state.GetState().GetRevision(), timeOf(state.GetTimeMs())
	response.OldestRevision = max(state.GetState().GetCompactRevision(), state.GetState().GetRestoredRevision())
	response.Source = sourceOf(state)
	if response.State, err = proto.Marshal(state); err != nil {
		return nil, fmt.Errorf("encode the state of a backup: %w", err)
	}
	return response, nil
}

// EndBackup implements AdminService.
func (h *operatorHandler) EndBackup(ctx context.Context, req *adminv1.EndBackupRequest) (*adminv1.EndBackupResponse, error) {
	backup, err := backups.ParseBackup(req.GetBackup())
	if err != nil {
		return nil, err
	}
	return &adminv1.EndBackupResponse{}, h.catalog.EndBackup(ctx, backup)
}

// BeginRestore implements AdminService.
func (h *operatorHandler) BeginRestore(ctx context.Context, req *adminv1.BeginRestoreRequest) (*adminv1.BeginRestoreResponse, error) {
	tenant, limits, state, err := h.restored(ctx, req.GetTenant(), req.GetState())
	if err != nil {
		return nil, err
	}
	begin := h.catalog.BeginRestore
	if req.GetReplaces() {
		begin = h.catalog.BeginReplacement
	}
	id, err := begin(ctx, tenant, req.GetNamespace(), limits, state)
	return &adminv1.BeginRestoreResponse{Restore: strconv.FormatUint(uint64(id), 10)}, err
}

// restored parses the target tenant and the state of a restore.
func (h *operatorHandler) restored(ctx context.Context, name string, encoded []byte) (id tenancy.TenantID, limits tenancy.Limits, state *internalv1.BackupState, err error) {
	if id, err = tenantID(name); err != nil {
		return id, limits, nil, err
	}
	tenant, err := h.catalog.Tenant(ctx, id)
	if err != nil {
		return id, limits, nil, err
	}
	state, err = backupState("state", encoded)
	return id, tenant.Limits, state, err
}

func backupState(field string, encoded []byte) (*internalv1.BackupState, error) {
	return decodeOpaque(field, encoded, &internalv1.BackupState{})
}

// restoredParts parses the description of a fully uploaded restore.
func restoredParts(state, base []byte, parts uint64) (what backups.Restored, err error) {
	if what.Backup, err = backupState("state", state); err != nil {
		return what, err
	}
	what.Base, what.Parts = what.Backup, parts
	if len(base) > 0 {
		what.Base, err = backupState("base", base)
	}
	return what, err
}

// WriteRestore implements AdminService.
func (h *operatorHandler) WriteRestore(ctx context.Context, req *adminv1.WriteRestoreRequest) (*adminv1.WriteRestoreResponse, error) {
	id, err := restoreID("restore", req.GetRestore())
	if err != nil {
		return nil, err
	}
	rows, err := decodeRows(req.GetRows())
	if err != nil {
		return nil, err
	}
	return &adminv1.WriteRestoreResponse{}, h.catalog.WriteRestore(ctx, id, req.GetPart(), rows)
}

// CompleteRestore implements AdminService.
func (h *operatorHandler) CompleteRestore(ctx context.Context, req *adminv1.CompleteRestoreRequest) (*adminv1.CompleteRestoreResponse, error) {
	id, err := restoreID("restore", req.GetRestore())
	if err != nil {
		return nil, err
	}
	what, err := restoredParts(req.GetState(), req.GetBase(), req.GetParts())
	if err != nil {
		return nil, err
	}
	revision, err := h.catalog.CompleteRestore(ctx, id, what)
	return &adminv1.CompleteRestoreResponse{Revision: revision}, err
}

// AlignRestore implements AdminService.
func (h *operatorHandler) AlignRestore(ctx context.Context, req *adminv1.AlignRestoreRequest) (*adminv1.AlignRestoreResponse, error) {
	id, err := restoreID("restore", req.GetRestore())
	if err != nil {
		return nil, err
	}
	source, err := restoreID("source", cmp.Or(req.GetSource(), req.GetRestore()))
	if err != nil {
		return nil, err
	}
	to, keys, err := h.catalog.AlignRestore(ctx, id, source, req.GetRevision(), req.GetFrom(), req.GetRewrite())
	return &adminv1.AlignRestoreResponse{To: to, Keys: keys}, err
}

func restoreID(field, text string) (tenancy.NamespaceID, error) {
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, &mvcc.InvalidError{Field: field, Message: "is not a value that was returned when the restore began"}
	}
	return tenancy.NamespaceID(id), nil
}

// EndRestore implements AdminService.
func (h *operatorHandler) EndRestore(ctx context.Context, req *adminv1.EndRestoreRequest) (*adminv1.EndRestoreResponse, error) {
	id, err := restoreID("restore", req.GetRestore())
	if err != nil {
		return nil, err
	}
	tenant, limits, _, err := h.restored(ctx, req.GetTenant(), req.GetState())
	if err != nil {
		return nil, err
	}
	what, err := restoredParts(req.GetState(), req.GetBase(), req.GetParts())
	if err != nil {
		return nil, err
	}
	revision, err := h.catalog.EndRestore(ctx, id, tenant, req.GetNamespace(), limits, what)
	return &adminv1.EndRestoreResponse{Revision: revision}, err
}

// encodeRows encodes length-prefixed rows, so that the output can be split between any two. Key versions
// come first.
func encodeRows(rows []*internalv1.MovedRow) (history, rest []byte, err error) {
	// Growing the buffers row by row would allocate five times their final size.
	var historyBytes, restBytes int
	for _, row := range rows {
		if size := protowire.SizeBytes(wire.Size(row)); machine.IsHistory(row) {
			historyBytes += size
		} else {
			restBytes += size
		}
	}
	history, rest = slices.Grow(history, historyBytes), slices.Grow(rest, restBytes)
	var budget yield.Budget
	pauseAt := wire.SliceBytes
	for _, row := range rows {
		if encoded := len(history) + len(rest); encoded >= pauseAt {
			budget.Spend(yield.CPU)
			pauseAt = encoded + wire.SliceBytes
		}
		to := &rest
		if machine.IsHistory(row) {
			to = &history
		}
		if *to, err = machine.AppendRow(*to, row); err != nil {
			return nil, nil, err
		}
	}
	return history, rest, nil
}

func decodeRows(encoded []byte) (rows []*internalv1.MovedRow, err error) {
	for len(encoded) > 0 {
		one, n := protowire.ConsumeBytes(encoded)
		row := &internalv1.MovedRow{}
		if n < 0 || wire.Unmarshal(one, row) != nil {
			return nil, &mvcc.InvalidError{Field: "rows", Message: "must be rows that were read from a backup"}
		}
		rows, encoded = append(rows, row), encoded[n:]
	}
	return rows, nil
}
