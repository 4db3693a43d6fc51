package admin

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/http"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/top"
	"github.com/flotillakv/flotilla/gateway/services/push"
	"github.com/flotillakv/flotilla/placement"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/plan"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// adminBytesMax is the maximum request size. A restore sends each value in one piece.
const adminBytesMax = 8 << 20

// Config holds the dependencies of AdminService.
type Config struct {
	Catalog *catalog.Catalog
	// ClusterID is the cluster's UUID, which appears in operator tokens.
	ClusterID string
	// Operators looks up operator credentials. The default is the catalog.
	Operators intercept.Operators
	// Sessions verifies single sign-on sessions. It may be nil.
	Sessions intercept.Sessions
	// KV provides access to the shards and the meter.
	KV *route.Executor
	// Leader is the node that leads a shard, "" if this node does not know. It may be nil.
	Leader func(shards.ShardID) string
	// Warnings returns more warnings for the placement report, such as broken links. It may be nil.
	Warnings func() []string
	// Status asks all nodes for their health, and returns a response that the caller may modify. StatusService needs it.
	Status func(context.Context) (*adminv1.GetStatusResponse, error)
	// Loads holds the load reports of nodes.
	Loads *placement.Loads
	// ShortenLog makes a node's replica persist its state and compact its log.
	ShortenLog func(ctx context.Context, node string, shard shards.ShardID) (*internalv1.ShortenLogResponse, error)
	// Inspect returns a node's diagnostic files by name.
	Inspect func(ctx context.Context, node string, profileSeconds uint32) (map[string][]byte, error)
	// Scrub starts a scrub of a node's files, or returns the progress of a pass.
	Scrub func(ctx context.Context, node string, pass uint64) (*internalv1.ScrubResponse, error)
	// AskReplica sends a request to a shard's replica on a node. QuarantineService needs it and Directory.
	AskReplica func(ctx context.Context, node string, shard shards.ShardID, req *internalv1.HaltRequest) (*internalv1.HaltResponse, error)
	Directory  *catalog.Directory
	// Policy is the placement policy that PlanPlacement uses.
	Policy plan.Policy
	// Guard rate-limits failed logins.
	Guard   *intercept.LoginLimiter
	Metrics *intercept.Metrics
	Now     func() time.Time
	Log     *slog.Logger
}

// Handler returns the path and handler of flotilla.admin.v1.AdminService. The handler also serves the other
// services of that package, if it is mounted at their paths.
func Handler(cfg Config) (path string, handler http.Handler) {
	if cfg.Operators == nil {
		cfg.Operators = cfg.Catalog
	}
	operators := &operatorHandler{
		administration: newAdministration(cfg.Catalog, cfg.KV, cfg.Now),
		steering:       placement.NewSteering(cfg.Catalog, cfg.Loads, cfg.Now), leader: cfg.Leader, policy: cfg.Policy,
		loads: cfg.Loads, shortenLog: cfg.ShortenLog, inspect: cfg.Inspect, scrub: cfg.Scrub, clusterID: cfg.ClusterID, warnings: cfg.Warnings,
	}
	options := connect.WithHandlerOptions(intercept.OperatorChain(intercept.OperatorConfig{
		Operators: cfg.Operators, Sessions: cfg.Sessions, TokenKeys: cfg.Catalog, ClusterID: cfg.ClusterID,
		Role: roleOf, Guard: cfg.Guard, Metrics: cfg.Metrics, Log: cfg.Log, Now: cfg.Now,
	}), connect.WithReadMaxBytes(adminBytesMax), intercept.StrictJSON())
	mux := http.NewServeMux()
	mux.Handle(adminv1connect.NewAdminServiceHandler(operators, options))
	mux.Handle(adminv1connect.NewSettingsAdminServiceHandler(operators, options))
	if cfg.KV != nil {
		mux.Handle(adminv1connect.NewTopAdminServiceHandler(top.AdminService{Tracker: cfg.KV.Top(), Catalog: cfg.Catalog}, options))
	}
	pusher := push.NewSender(push.Config{Off: true, ClusterID: cfg.ClusterID, Exec: cfg.KV, Catalog: cfg.Catalog, Log: cfg.Log})
	mux.Handle(adminv1connect.NewClusterBackupServiceHandler(&clusterBackupHandler{cfg.Catalog, pusher}, options))
	mux.Handle(adminv1connect.NewMasterKeyServiceHandler(&masterKeyHandler{cfg.Catalog, pusher, cfg.Now}, options))
	mux.Handle(adminv1connect.NewCertificateServiceHandler(certificateHandler{cfg.Catalog}, options))
	if cfg.Status != nil {
		status := statusHandler{cfg.Catalog, cfg.Status}
		mux.Handle(adminv1connect.NewStatusServiceHandler(status, options))
		mux.Handle("GET /status/cluster", status)
	}
	if cfg.AskReplica != nil {
		mux.Handle(adminv1connect.NewQuarantineServiceHandler(&quarantineHandler{cfg.Catalog, cfg.Directory, cfg.AskReplica}, options))
	}
	return "/" + adminv1connect.AdminServiceName + "/", mux
}

// roles maps procedures to their minimum roles. Unlisted procedures are always rejected.
//
//nolint:gochecknoglobals // a table that nothing changes
var roles = map[string]adminv1.OperatorRole{
	adminv1connect.AdminServiceCreateTenantsProcedure:       catalog.RoleOperator,
	adminv1connect.AdminServiceListTenantsProcedure:         catalog.RoleViewer,
	adminv1connect.AdminServiceGetTenantProcedure:           catalog.RoleViewer,
	adminv1connect.AdminServiceSetTenantLimitsProcedure:     catalog.RoleOperator,
	adminv1connect.AdminServiceSuspendTenantProcedure:       catalog.RoleOperator,
	adminv1connect.AdminServiceResumeTenantProcedure:        catalog.RoleOperator,
	adminv1connect.AdminServiceDeleteTenantProcedure:        catalog.RoleOwner,
	adminv1connect.AdminServiceDeleteTenantsProcedure:       catalog.RoleOwner,
	adminv1connect.AdminServiceCreateNamespacesProcedure:    catalog.RoleOperator,
	adminv1connect.AdminServiceListNamespacesProcedure:      catalog.RoleViewer,
	adminv1connect.AdminServiceDeleteNamespacesProcedure:    catalog.RoleOwner,
	adminv1connect.AdminServiceCreateAPIKeyProcedure:        catalog.RoleOperator,
	adminv1connect.AdminServiceListAPIKeysProcedure:         catalog.RoleViewer,
	adminv1connect.AdminServiceRotateAPIKeyProcedure:        catalog.RoleOperator,
	adminv1connect.AdminServiceRevokeAPIKeyProcedure:        catalog.RoleOperator,
	adminv1connect.AdminServiceGetUsageProcedure:            catalog.RoleViewer,
	adminv1connect.AdminServiceListUsageProcedure:           catalog.RoleViewer,
	adminv1connect.AdminServiceListRemovedTenantsProcedure:  catalog.RoleViewer,
	adminv1connect.AdminServiceListAuditProcedure:           catalog.RoleViewer,
	adminv1connect.AdminServiceCreateOperatorProcedure:      catalog.RoleOwner,
	adminv1connect.AdminServiceListOperatorsProcedure:       catalog.RoleOwner,
	adminv1connect.AdminServiceDeleteOperatorProcedure:      catalog.RoleOwner,
	adminv1connect.AdminServiceExchangeTokenProcedure:       catalog.RoleViewer,
	adminv1connect.AdminServiceRemoveNodeProcedure:          catalog.RoleOwner,
	adminv1connect.StatusServiceGetStatusProcedure:          catalog.RoleViewer,
	adminv1connect.AdminServiceGetUpgradeProcedure:          catalog.RoleViewer,
	adminv1connect.AdminServiceHoldUpgradeProcedure:         catalog.RoleOperator,
	adminv1connect.AdminServiceFinalizeUpgradeProcedure:     catalog.RoleOperator,
	adminv1connect.AdminServiceGetPlacementProcedure:        catalog.RoleViewer,
	adminv1connect.AdminServicePlanPlacementProcedure:       catalog.RoleViewer,
	adminv1connect.AdminServiceListPlacementStepsProcedure:  catalog.RoleViewer,
	adminv1connect.AdminServicePausePlacementProcedure:      catalog.RoleOperator,
	adminv1connect.AdminServiceResumePlacementProcedure:     catalog.RoleOperator,
	adminv1connect.AdminServiceApplyPlacementProcedure:      catalog.RoleOperator,
	adminv1connect.AdminServiceDrainNodeProcedure:           catalog.RoleOperator,
	adminv1connect.AdminServiceUndrainNodeProcedure:         catalog.RoleOperator,
	adminv1connect.AdminServiceMoveReplicaProcedure:         catalog.RoleOperator,
	adminv1connect.AdminServiceSetShardReplicasProcedure:    catalog.RoleOperator,
	adminv1connect.AdminServiceTransferLeaderProcedure:      catalog.RoleOperator,
	adminv1connect.AdminServicePreferRegionsProcedure:       catalog.RoleOperator,
	adminv1connect.AdminServiceAddShardsProcedure:           catalog.RoleOperator,
	adminv1connect.AdminServiceRemoveShardProcedure:         catalog.RoleOperator,
	adminv1connect.AdminServiceKeepShardProcedure:           catalog.RoleOperator,
	adminv1connect.AdminServiceMoveNamespaceProcedure:       catalog.RoleOperator,
	adminv1connect.AdminServiceCancelNamespaceMoveProcedure: catalog.RoleOperator,
	adminv1connect.AdminServiceSnapshotShardProcedure:       catalog.RoleOperator,
	adminv1connect.AdminServiceCheckNodeProcedure:           catalog.RoleOperator,
	adminv1connect.AdminServiceInspectNodeProcedure:         catalog.RoleOperator,
	adminv1connect.AdminServiceBeginBackupProcedure:         catalog.RoleOperator,
	adminv1connect.AdminServiceReadBackupProcedure:          catalog.RoleOperator,
	adminv1connect.AdminServiceEndBackupProcedure:           catalog.RoleOperator,
	adminv1connect.AdminServiceBeginRestoreProcedure:        catalog.RoleOperator,
	adminv1connect.AdminServiceWriteRestoreProcedure:        catalog.RoleOperator,
	adminv1connect.AdminServiceCompleteRestoreProcedure:     catalog.RoleOperator,
	adminv1connect.AdminServiceAlignRestoreProcedure:        catalog.RoleOperator,
	adminv1connect.AdminServiceEndRestoreProcedure:          catalog.RoleOperator,
	adminv1connect.AdminServiceSleepNamespaceProcedure:      catalog.RoleOperator,
	adminv1connect.AdminServiceWakeNamespaceProcedure:       catalog.RoleOperator,
	// Turning deletion protection off requires an owner: see checkProtectionChange.
	adminv1connect.SettingsAdminServiceUpdateTenantProcedure:    catalog.RoleOperator,
	adminv1connect.SettingsAdminServiceUpdateNamespaceProcedure: catalog.RoleOperator,
	adminv1connect.SettingsAdminServiceUpdateAPIKeyProcedure:    catalog.RoleOperator,
	adminv1connect.SettingsAdminServiceGetAllowListProcedure:    catalog.RoleViewer,
	adminv1connect.SettingsAdminServiceSetAllowListProcedure:    catalog.RoleOperator,
	// It names no keys or queues.
	adminv1connect.TopAdminServiceGetTopProcedure: catalog.RoleViewer,
	// Retiring a master key can invalidate credentials of every tenant.
	adminv1connect.MasterKeyServiceListMasterKeysProcedure:   catalog.RoleViewer,
	adminv1connect.MasterKeyServiceScanDependentsProcedure:   catalog.RoleOperator,
	adminv1connect.MasterKeyServiceRotateMasterKeysProcedure: catalog.RoleOwner,
	adminv1connect.MasterKeyServiceRetireMasterKeyProcedure:  catalog.RoleOwner,
	// A revocation can lock out any tenant's clients.
	adminv1connect.CertificateServiceRevokeCertificateProcedure:   catalog.RoleOwner,
	adminv1connect.CertificateServiceUnrevokeCertificateProcedure: catalog.RoleOwner,
	adminv1connect.CertificateServiceListCertificatesProcedure:    catalog.RoleViewer,
	// A quarantine skips committed writes.
	adminv1connect.QuarantineServiceQuarantineNamespaceProcedure: catalog.RoleOwner,
	adminv1connect.QuarantineServiceListHaltsProcedure:           catalog.RoleViewer,
	adminv1connect.QuarantineServiceGetQuarantinedEntryProcedure: catalog.RoleOperator,
	adminv1connect.QuarantineServiceReleaseNamespaceProcedure:    catalog.RoleOperator,
	// These delete a namespace's data.
	adminv1connect.AdminServiceReplaceNamespaceProcedure: catalog.RoleOwner,
	adminv1connect.AdminServiceSendNamespaceProcedure:    catalog.RoleOwner,
	adminv1connect.AdminServiceReceiveNamespaceProcedure: catalog.RoleOwner,
	// A random 256-bit secret cannot be recovered from its hash, so backups do not require an owner. Restores do,
	// because restored credentials may delete namespaces.
	adminv1connect.AdminServiceMarkClusterProcedure:        catalog.RoleOperator,
	adminv1connect.AdminServiceListChangedProcedure:        catalog.RoleOperator,
	adminv1connect.AdminServiceReadPackedProcedure:         catalog.RoleOperator,
	adminv1connect.AdminServiceExportTenantProcedure:       catalog.RoleOperator,
	adminv1connect.AdminServiceBeginTenantRestoreProcedure: catalog.RoleOwner,
	adminv1connect.AdminServiceEndTenantRestoreProcedure:   catalog.RoleOwner,
	adminv1connect.AdminServiceRestoreTenantsProcedure:     catalog.RoleOwner,
	adminv1connect.AdminServiceExportOperatorsProcedure:    catalog.RoleOwner,
	adminv1connect.AdminServiceRestoreOperatorsProcedure:   catalog.RoleOwner,
	// Sessions and master keys require an owner: see requireOwner.
	adminv1connect.ClusterBackupServiceReadRecordsProcedure:         catalog.RoleOperator,
	adminv1connect.ClusterBackupServiceExportClusterProcedure:       catalog.RoleOperator,
	adminv1connect.ClusterBackupServiceBeginClusterRestoreProcedure: catalog.RoleOwner,
	adminv1connect.ClusterBackupServiceWriteRecordsProcedure:        catalog.RoleOwner,
	adminv1connect.ClusterBackupServiceResumePushTargetsProcedure:   catalog.RoleOperator,
}

func roleOf(procedure string) adminv1.OperatorRole { return roles[procedure] }

// operatorHandler serves flotilla.admin.v1.AdminService. This file covers operators and the cluster. See also
// tenants.go and placement.go.
type operatorHandler struct {
	adminv1connect.UnimplementedAdminServiceHandler
	administration
	steering *placement.Steering
	leader   func(shards.ShardID) string
	policy   plan.Policy
	loads    *placement.Loads
	// See Config for these fields.
	warnings   func() []string
	scrub      func(ctx context.Context, node string, pass uint64) (*internalv1.ScrubResponse, error)
	clusterID  string
	inspect    func(ctx context.Context, node string, profileSeconds uint32) (map[string][]byte, error)
	shortenLog func(ctx context.Context, node string, shard shards.ShardID) (*internalv1.ShortenLogResponse, error)
}

// CreateOperator implements AdminService.
func (h *operatorHandler) CreateOperator(ctx context.Context, req *adminv1.CreateOperatorRequest) (*adminv1.CreateOperatorResponse, error) {
	asked := req.GetOperator()
	if err := checkDescription(asked.GetDescription()); err != nil {
		return nil, err
	}
	if asked.GetRole() < catalog.RoleViewer || asked.GetRole() > catalog.RoleOwner {
		return nil, &mvcc.InvalidError{Field: "role", Message: "must be viewer, operator or owner"}
	}
	expire, err := h.expiry(asked.GetExpireTime())
	if err != nil {
		return nil, err
	}
	key, secret, err := auth.GenerateOperatorKey(asked.GetName(), rand.Reader)
	if err != nil {
		return nil, err
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	hash := key.Hash()
	created, err := h.catalog.CreateOperator(ctx, catalog.Operator{
		Name: asked.GetName(), SecretHash: hash[:], Role: asked.GetRole(), Description: asked.GetDescription(), Expire: expire,
	})
	if err != nil {
		return nil, err
	}
	return &adminv1.CreateOperatorResponse{Operator: operatorOf(&created), Secret: secret}, nil
}

func operatorOf(o *catalog.Operator) *adminv1.Operator {
	return &adminv1.Operator{
		Name: o.Name, Role: o.Role, Description: o.Description, CreateTime: timestamppb.New(o.CreateTime), ExpireTime: timestampOf(o.Expire),
	}
}

// ListOperators implements AdminService.
func (h *operatorHandler) ListOperators(ctx context.Context, _ *adminv1.ListOperatorsRequest) (*adminv1.ListOperatorsResponse, error) {
	list, err := h.catalog.ListOperators(ctx)
	response := &adminv1.ListOperatorsResponse{}
	for _, o := range list {
		response.Operators = append(response.Operators, operatorOf(o))
	}
	return response, err
}

// DeleteOperator implements AdminService.
func (h *operatorHandler) DeleteOperator(ctx context.Context, req *adminv1.DeleteOperatorRequest) (*adminv1.DeleteOperatorResponse, error) {
	return &adminv1.DeleteOperatorResponse{}, h.catalog.DeleteOperator(ctx, req.GetName())
}

// ExchangeToken implements AdminService.
func (h *operatorHandler) ExchangeToken(ctx context.Context, _ *adminv1.ExchangeTokenRequest) (*adminv1.ExchangeTokenResponse, error) {
	operator := intercept.OperatorFrom(ctx)
	if operator.FromToken {
		return nil, tenancy.ErrPermissionDenied
	}
	key, err := h.catalog.SigningKey(ctx)
	if err != nil {
		return nil, err
	}
	claims := auth.OperatorClaims{Name: operator.Name, Created: operator.CreateTime, Session: operator.Session}
	token, expire, err := auth.SignOperatorToken(key.TokenKey, intercept.TokenIssuer(h.clusterID), claims, h.now())
	if err != nil {
		return nil, err
	}
	return &adminv1.ExchangeTokenResponse{Token: token, ExpireTime: timestamppb.New(expire)}, nil
}

// RemoveNode implements AdminService.
func (h *operatorHandler) RemoveNode(ctx context.Context, req *adminv1.RemoveNodeRequest) (*adminv1.RemoveNodeResponse, error) {
	if req.GetNode() == "" {
		return nil, &mvcc.InvalidError{Field: "node", Message: "must be a node ID or name"}
	}
	return &adminv1.RemoveNodeResponse{}, h.catalog.RemoveNode(ctx, req.GetNode())
}
