package admin

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"unicode"

	"github.com/flotillakv/flotilla/placement/catalog/backups"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// sentPartBytes is the approximate part size for a move to another cluster.
const sentPartBytes = 512 << 10

// named is a request that names a namespace of a tenant.
type named interface {
	GetTenant() string
	GetNamespace() string
}

func namespaceOf(req named) (tenant tenancy.TenantID, name string, err error) {
	if tenant, err = tenantID(req.GetTenant()); err != nil {
		return "", "", err
	}
	return tenant, req.GetNamespace(), tenancy.ValidateName("namespace", req.GetNamespace())
}

// SleepNamespace implements AdminService.
func (h *operatorHandler) SleepNamespace(ctx context.Context, req *adminv1.SleepNamespaceRequest) (*adminv1.SleepNamespaceResponse, error) {
	tenant, name, err := namespaceOf(req)
	if err != nil {
		return nil, err
	}
	return &adminv1.SleepNamespaceResponse{}, h.catalog.Sleep(ctx, tenant, name)
}

// WakeNamespace implements AdminService.
func (h *operatorHandler) WakeNamespace(ctx context.Context, req *adminv1.WakeNamespaceRequest) (*adminv1.WakeNamespaceResponse, error) {
	tenant, name, err := namespaceOf(req)
	if err != nil {
		return nil, err
	}
	return &adminv1.WakeNamespaceResponse{}, h.catalog.Wake(ctx, tenant, name)
}

// ReplaceNamespace implements AdminService.
func (h *operatorHandler) ReplaceNamespace(ctx context.Context, req *adminv1.ReplaceNamespaceRequest) (*adminv1.ReplaceNamespaceResponse, error) {
	id, err := restoreID("restore", req.GetRestore())
	if err != nil {
		return nil, err
	}
	tenant, limits, state, err := h.restored(ctx, req.GetTenant(), req.GetState())
	if err != nil {
		return nil, err
	}
	var rewind *internalv1.NamespaceRewind
	if r := req.GetRewind(); r != nil {
		if err := checkLine("rewind.request", r.GetRequest()); err != nil {
			return nil, err
		}
		rewind = &internalv1.NamespaceRewind{
			Request: r.GetRequest(), KeysRevision: r.GetKeysRevision(), KeysTimeMs: uint64(max(r.GetKeysTime().AsTime().UnixMilli(), 0)),
		}
	}
	revision, err := h.catalog.Rewind(ctx, id, tenant, req.GetNamespace(), limits, state, rewind)
	return &adminv1.ReplaceNamespaceResponse{Revision: revision}, err
}

// SendNamespace implements AdminService.
func (h *operatorHandler) SendNamespace(ctx context.Context, req *adminv1.SendNamespaceRequest) (*adminv1.SendNamespaceResponse, error) {
	tenant, name, err := namespaceOf(req)
	if err != nil {
		return nil, err
	}
	var move backups.Backup
	var only *backups.Backup
	if req.GetMove() != "" {
		if move, err = backups.ParseBackup(req.GetMove()); err != nil {
			return nil, &mvcc.InvalidError{Field: "move", Message: "is not a valid move ID"}
		}
		only = &move
	}
	done := &adminv1.SendNamespaceResponse{}
	switch req.GetStep() {
	case adminv1.SendStep_SEND_STEP_LOOK:
		return h.look(ctx, tenant, name)
	case adminv1.SendStep_SEND_STEP_BEGIN:
		move, level, err := h.catalog.BeginDeparture(ctx, tenant, name)
		if err != nil {
			return nil, err
		}
		done.Move = move.String()
		done.State, err = encodeState(&internalv1.BackupState{Level: level})
		return done, err
	case adminv1.SendStep_SEND_STEP_READ:
		return h.readDeparture(ctx, tenant, name, move, req.GetFrom())
	case adminv1.SendStep_SEND_STEP_PAUSE:
		return done, h.catalog.PauseDeparture(ctx, tenant, name, move)
	case adminv1.SendStep_SEND_STEP_COMMIT:
		to := &internalv1.NamespaceElsewhere{
			ClusterId: req.GetClusterId(), Address: cmp.Or(req.GetAddress(), "the cluster "+req.GetClusterId()), DepartureTicket: req.GetTicket(),
		}
		if err := cmp.Or(checkLine("cluster_id", to.GetClusterId()), checkLine("address", to.GetAddress()), checkLine("ticket", req.GetTicket())); err != nil {
			return nil, err
		}
		return done, h.catalog.CommitDeparture(ctx, tenant, name, move, to)
	case adminv1.SendStep_SEND_STEP_END:
		return done, h.catalog.EndDeparture(ctx, tenant, name, req.GetTicket())
	case adminv1.SendStep_SEND_STEP_UNDO:
		return done, h.catalog.UndoDeparture(ctx, tenant, name, only, req.GetTicket())
	case adminv1.SendStep_SEND_STEP_UNSPECIFIED:
	}
	return nil, errNoStep
}

// look describes a namespace for a move or a rewind.
func (h *operatorHandler) look(ctx context.Context, tenant tenancy.TenantID, name string) (*adminv1.SendNamespaceResponse, error) {
	r, err := h.catalog.NamespaceRecord(ctx, tenant, name)
	if err != nil {
		return nil, err
	}
	found := &adminv1.SendNamespaceResponse{
		ClusterId: h.clusterID, OtherClusterId: r.GetElsewhere().GetClusterId(), Ticket: r.GetElsewhere().GetDepartureTicket(),
	}
	if last := r.GetRewind(); last != nil {
		found.Rewind = &adminv1.Rewind{
			Request: last.GetRequest(), KeysRevision: last.GetKeysRevision(), Time: timeOf(r.GetCreateTimeMs()), Revision: last.GetRevision(),
		}
		if last.GetKeysTimeMs() != 0 {
			found.Rewind.KeysTime = timeOf(last.GetKeysTimeMs())
		}
	}
	hasPairKey, err := h.catalog.HasPairKey(ctx)
	found.NoAwsAccessKeys = !hasPairKey
	return found, err
}

var errNoStep = &mvcc.InvalidError{Field: "step", Message: "is not supported by this server version"}

// checkLine rejects text that is unsafe in a record or a message.
func checkLine(field, text string) error {
	if text == "" || len(text) > descriptionBytesMax || strings.ContainsFunc(text, unicode.IsControl) {
		return &mvcc.InvalidError{Field: field, Message: "must be a single line of 1 to 256 bytes"}
	}
	return nil
}

func (h *operatorHandler) readDeparture(
	ctx context.Context, tenant tenancy.TenantID, name string, move backups.Backup, from []byte,
) (*adminv1.SendNamespaceResponse, error) {
	part, err := h.catalog.ReadDeparture(ctx, tenant, name, move, from, sentPartBytes)
	if err != nil {
		return nil, err
	}
	history, rest, err := encodeRows(part.GetRows())
	response := &adminv1.SendNamespaceResponse{
		Rows: append(history, rest...), To: part.GetTo(), More: part.GetMore(), KeysDone: part.GetKeysDone(), Keys: part.GetKeys(),
	}
	if err != nil || part.GetState() == nil {
		return response, err
	}
	record, err := h.catalog.NamespaceRecord(ctx, tenant, name)
	if err != nil {
		return nil, err
	}
	response.State, err = encodeState(&internalv1.BackupState{State: part.GetState(), DeletionProtection: record.GetDeletionProtection()})
	return response, err
}

// ReceiveNamespace implements AdminService.
func (h *operatorHandler) ReceiveNamespace(ctx context.Context, req *adminv1.ReceiveNamespaceRequest) (*adminv1.ReceiveNamespaceResponse, error) {
	tenant, name, err := namespaceOf(req)
	if err != nil {
		return nil, err
	}
	done := &adminv1.ReceiveNamespaceResponse{}
	switch req.GetStep() {
	case adminv1.ReceiveStep_RECEIVE_STEP_LOOK:
		r, err := h.catalog.NamespaceRecord(ctx, tenant, name)
		if errors.Is(err, tenancy.ErrNamespaceNotFound) {
			err = nil
		}
		done.ClusterId, done.Ticket = h.clusterID, r.GetArrivalTicket()
		return done, err
	case adminv1.ReceiveStep_RECEIVE_STEP_EXPECT:
		of, err := h.catalog.Tenant(ctx, tenant)
		if err = cmp.Or(err, checkLine("cluster_id", req.GetClusterId())); err != nil {
			return nil, err
		}
		done.Ticket, err = h.catalog.Expect(ctx, tenant, name, of.Limits, req.GetClusterId())
		return done, err
	case adminv1.ReceiveStep_RECEIVE_STEP_OPEN:
		id, err := restoreID("restore", req.GetRestore())
		if err = cmp.Or(err, checkLine("ticket", req.GetTicket())); err != nil {
			return nil, err
		}
		_, limits, state, err := h.restored(ctx, req.GetTenant(), req.GetState())
		if err != nil {
			return nil, err
		}
		done.Revision, err = h.catalog.Arrive(ctx, id, tenant, name, limits, req.GetTicket(), backups.Restored{Backup: state, Parts: req.GetParts()})
		return done, err
	case adminv1.ReceiveStep_RECEIVE_STEP_VOID:
		if err := checkLine("ticket", req.GetTicket()); err != nil {
			return nil, err
		}
		return done, h.catalog.VoidTicket(ctx, tenant, name, req.GetTicket())
	case adminv1.ReceiveStep_RECEIVE_STEP_UNSPECIFIED:
	}
	return nil, errNoStep
}
