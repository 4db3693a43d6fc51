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
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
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
	Directory  *cluster.Directory
	// Policy is the placement policy that PlanPlacement uses.
	Policy plan.Policy
	// Serving returns an error while the cluster's feature level is too low for most commands. It may be nil.
	Serving func() error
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
	if cfg.Serving == nil {
		cfg.Serving = func() error { return nil }
	}
	operators := &operatorHandler{
		administration: newAdministration(cfg.Catalog, cfg.KV, cfg.Now),
		steering:       placement.NewSteering(cfg.Catalog, cfg.Loads, cfg.Now), leader: cfg.Leader, policy: cfg.Policy,
		loads: cfg.Loads, shortenLog: cfg.ShortenLog, inspect: cfg.Inspect, scrub: cfg.Scrub, clusterID: cfg.ClusterID, warnings: cfg.Warnings,
	}
	options := connect.WithHandlerOptions(intercept.OperatorChain(intercept.OperatorConfig{
		Operators: cfg.Operators, Sessions: cfg.Sessions, TokenKeys: cfg.Catalog, ClusterID: cfg.ClusterID,
		Role: roleOf, Serving: cfg.Serving, WorksDuringUpgrade: worksDuringUpgrade,
		Guard: cfg.Guard, Metrics: cfg.Metrics, Log: cfg.Log, Now: cfg.Now,
	}), connect.WithReadMaxBytes(adminBytesMax), intercept.StrictJSON())
	mux := http.NewServeMux()
	mux.Handle(adminv1connect.NewAdminServiceHandler(operators, options))
	mux.Handle(adminv1connect.NewSettingsAdminServiceHandler(operators, options))
	if cfg.KV != nil {
		mux.Handle(adminv1connect.NewTopAdminServiceHandler(top.AdminService{Tracker: cfg.KV.Top(), Catalog: cfg.Catalog}, options))
	}
	pusher := push.NewSender(push.Config{Off: true, ClusterID: cfg.ClusterID, Exec: cfg.KV, Catalog: cfg.Catalog, Log: cfg.Log})
	mux.Handle(adminv1connect.NewClusterBackupServiceHandler(&clusterBackupHandler{cfg.Catalog, pusher}, options))
	mux.Handle(adminv1connect.NewMasterKeyServiceHandler(&masterKeyHandler{cfg.Catalog, pusher, cfg.Now, cfg.Serving}, options))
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
	adminv1connect.AdminServiceCreateTenantsProcedure:       signin.RoleOperator,
	adminv1connect.AdminServiceListTenantsProcedure:         signin.RoleViewer,
	adminv1connect.AdminServiceGetTenantProcedure:           signin.RoleViewer,
	adminv1connect.AdminServiceSetTenantLimitsProcedure:     signin.RoleOperator,
	adminv1connect.AdminServiceSuspendTenantProcedure:       signin.RoleOperator,
	adminv1connect.AdminServiceResumeTenantProcedure:        signin.RoleOperator,
	adminv1connect.AdminServiceDeleteTenantProcedure:        signin.RoleOwner,
	adminv1connect.AdminServiceDeleteTenantsProcedure:       signin.RoleOwner,
	adminv1connect.AdminServiceCreateNamespacesProcedure:    signin.RoleOperator,
	adminv1connect.AdminServiceListNamespacesProcedure:      signin.RoleViewer,
	adminv1connect.AdminServiceDeleteNamespacesProcedure:    signin.RoleOwner,
	adminv1connect.AdminServiceCreateAPIKeyProcedure:        signin.RoleOperator,
	adminv1connect.AdminServiceListAPIKeysProcedure:         signin.RoleViewer,
	adminv1connect.AdminServiceRotateAPIKeyProcedure:        signin.RoleOperator,
	adminv1connect.AdminServiceRevokeAPIKeyProcedure:        signin.RoleOperator,
	adminv1connect.AdminServiceGetUsageProcedure:            signin.RoleViewer,
	adminv1connect.AdminServiceListUsageProcedure:           signin.RoleViewer,
	adminv1connect.AdminServiceListRemovedTenantsProcedure:  signin.RoleViewer,
	adminv1connect.AdminServiceListAuditProcedure:           signin.RoleViewer,
	adminv1connect.AdminServiceCreateOperatorProcedure:      signin.RoleOwner,
	adminv1connect.AdminServiceListOperatorsProcedure:       signin.RoleOwner,
	adminv1connect.AdminServiceDeleteOperatorProcedure:      signin.RoleOwner,
	adminv1connect.AdminServiceExchangeTokenProcedure:       signin.RoleViewer,
	adminv1connect.AdminServiceRemoveNodeProcedure:          signin.RoleOwner,
	adminv1connect.StatusServiceGetStatusProcedure:          signin.RoleViewer,
	adminv1connect.AdminServiceGetUpgradeProcedure:          signin.RoleViewer,
	adminv1connect.AdminServiceHoldUpgradeProcedure:         signin.RoleOperator,
	adminv1connect.AdminServiceFinalizeUpgradeProcedure:     signin.RoleOperator,
	adminv1connect.AdminServiceGetPlacementProcedure:        signin.RoleViewer,
	adminv1connect.AdminServicePlanPlacementProcedure:       signin.RoleViewer,
	adminv1connect.AdminServiceListPlacementStepsProcedure:  signin.RoleViewer,
	adminv1connect.AdminServicePausePlacementProcedure:      signin.RoleOperator,
	adminv1connect.AdminServiceResumePlacementProcedure:     signin.RoleOperator,
	adminv1connect.AdminServiceApplyPlacementProcedure:      signin.RoleOperator,
	adminv1connect.AdminServiceDrainNodeProcedure:           signin.RoleOperator,
	adminv1connect.AdminServiceUndrainNodeProcedure:         signin.RoleOperator,
	adminv1connect.AdminServiceMoveReplicaProcedure:         signin.RoleOperator,
	adminv1connect.AdminServiceSetShardReplicasProcedure:    signin.RoleOperator,
	adminv1connect.AdminServiceTransferLeaderProcedure:      signin.RoleOperator,
	adminv1connect.AdminServicePreferRegionsProcedure:       signin.RoleOperator,
	adminv1connect.AdminServiceAddShardsProcedure:           signin.RoleOperator,
	adminv1connect.AdminServiceRemoveShardProcedure:         signin.RoleOperator,
	adminv1connect.AdminServiceKeepShardProcedure:           signin.RoleOperator,
	adminv1connect.AdminServiceMoveNamespaceProcedure:       signin.RoleOperator,
	adminv1connect.AdminServiceCancelNamespaceMoveProcedure: signin.RoleOperator,
	adminv1connect.AdminServiceSnapshotShardProcedure:       signin.RoleOperator,
	adminv1connect.AdminServiceCheckNodeProcedure:           signin.RoleOperator,
	adminv1connect.AdminServiceInspectNodeProcedure:         signin.RoleOperator,
	adminv1connect.AdminServiceBeginBackupProcedure:         signin.RoleOperator,
	adminv1connect.AdminServiceReadBackupProcedure:          signin.RoleOperator,
	adminv1connect.AdminServiceEndBackupProcedure:           signin.RoleOperator,
	adminv1connect.AdminServiceBeginRestoreProcedure:        signin.RoleOperator,
	adminv1connect.AdminServiceWriteRestoreProcedure:        signin.RoleOperator,
	adminv1connect.AdminServiceCompleteRestoreProcedure:     signin.RoleOperator,
	adminv1connect.AdminServiceAlignRestoreProcedure:        signin.RoleOperator,
	adminv1connect.AdminServiceEndRestoreProcedure:          signin.RoleOperator,
	adminv1connect.AdminServiceSleepNamespaceProcedure:      signin.RoleOperator,
	adminv1connect.AdminServiceWakeNamespaceProcedure:       signin.RoleOperator,
	// Turning deletion protection off requires an owner: see checkProtectionChange.
	adminv1connect.SettingsAdminServiceUpdateTenantProcedure:    signin.RoleOperator,
	adminv1connect.SettingsAdminServiceUpdateNamespaceProcedure: signin.RoleOperator,
	adminv1connect.SettingsAdminServiceUpdateAPIKeyProcedure:    signin.RoleOperator,
	adminv1connect.SettingsAdminServiceGetAllowListProcedure:    signin.RoleViewer,
	adminv1connect.SettingsAdminServiceSetAllowListProcedure:    signin.RoleOperator,
	// It names no keys or queues.
	adminv1connect.TopAdminServiceGetTopProcedure: signin.RoleViewer,
	// Retiring a master key can invalidate credentials of every tenant.
	adminv1connect.MasterKeyServiceListMasterKeysProcedure:   signin.RoleViewer,
	adminv1connect.MasterKeyServiceScanDependentsProcedure:   signin.RoleOperator,
	adminv1connect.MasterKeyServiceRotateMasterKeysProcedure: signin.RoleOwner,
	adminv1connect.MasterKeyServiceRetireMasterKeyProcedure:  signin.RoleOwner,
	// A revocation can lock out any tenant's clients.
	adminv1connect.CertificateServiceRevokeCertificateProcedure:   signin.RoleOwner,
	adminv1connect.CertificateServiceUnrevokeCertificateProcedure: signin.RoleOwner,
	adminv1connect.CertificateServiceListCertificatesProcedure:    signin.RoleViewer,
	// A quarantine skips committed writes.
	adminv1connect.QuarantineServiceQuarantineNamespaceProcedure: signin.RoleOwner,
	adminv1connect.QuarantineServiceListHaltsProcedure:           signin.RoleViewer,
	adminv1connect.QuarantineServiceGetQuarantinedEntryProcedure: signin.RoleOperator,
	adminv1connect.QuarantineServiceReleaseNamespaceProcedure:    signin.RoleOperator,
	// These delete a namespace's data.
	adminv1connect.AdminServiceReplaceNamespaceProcedure: signin.RoleOwner,
	adminv1connect.AdminServiceSendNamespaceProcedure:    signin.RoleOwner,
	adminv1connect.AdminServiceReceiveNamespaceProcedure: signin.RoleOwner,
	// A random 256-bit secret cannot be recovered from its hash, so backups do not require an owner. Restores do,
	// because restored credentials may delete namespaces.
	adminv1connect.AdminServiceMarkClusterProcedure:        signin.RoleOperator,
	adminv1connect.AdminServiceListChangedProcedure:        signin.RoleOperator,
	adminv1connect.AdminServiceReadPackedProcedure:         signin.RoleOperator,
	adminv1connect.AdminServiceExportTenantProcedure:       signin.RoleOperator,
	adminv1connect.AdminServiceBeginTenantRestoreProcedure: signin.RoleOwner,
	adminv1connect.AdminServiceEndTenantRestoreProcedure:   signin.RoleOwner,
	adminv1connect.AdminServiceRestoreTenantsProcedure:     signin.RoleOwner,
	adminv1connect.AdminServiceExportOperatorsProcedure:    signin.RoleOwner,
	adminv1connect.AdminServiceRestoreOperatorsProcedure:   signin.RoleOwner,
	// Sessions and master keys require an owner: see requireOwner.
	adminv1connect.ClusterBackupServiceReadRecordsProcedure:         signin.RoleOperator,
	adminv1connect.ClusterBackupServiceExportClusterProcedure:       signin.RoleOperator,
	adminv1connect.ClusterBackupServiceBeginClusterRestoreProcedure: signin.RoleOwner,
	adminv1connect.ClusterBackupServiceWriteRecordsProcedure:        signin.RoleOwner,
	adminv1connect.ClusterBackupServiceResumePushTargetsProcedure:   signin.RoleOperator,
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
	if asked.GetRole() < signin.RoleViewer || asked.GetRole() > signin.RoleOwner {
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
	created, err := h.catalog.CreateOperator(ctx, signin.Operator{
		Name: asked.GetName(), SecretHash: hash[:], Role: asked.GetRole(), Description: asked.GetDescription(), Expire: expire,
	})
	if err != nil {
		return nil, err
	}
	return &adminv1.CreateOperatorResponse{Operator: operatorOf(&created), Secret: secret}, nil
}

func operatorOf(o *signin.Operator) *adminv1.Operator {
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
