package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/services/push"
	"github.com/flotillakv/flotilla/gateway/services/sso"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// A page of a scan ends after scanTime, or once it has scanDependents credentials.
	scanTime       = 2 * time.Second
	scanDependents = 1000

	// A scan of secrets covers the operators' provider, then those of the tenants, and then the push targets. Its page token
	// is one of these stages, a colon, and the position in the stage.
	stageSSO  = "sso"
	stagePush = "push"
)

// masterKeyHandler serves flotilla.admin.v1.MasterKeyService.
type masterKeyHandler struct {
	catalog *catalog.Catalog
	// pusher changes push targets. It is never started.
	pusher  *push.Sender
	now     func() time.Time
	serving func() error
}

// ListMasterKeys implements MasterKeyService.
func (h *masterKeyHandler) ListMasterKeys(ctx context.Context, _ *adminv1.ListMasterKeysRequest) (*adminv1.ListMasterKeysResponse, error) {
	records, err := h.catalog.Records(ctx)
	if err != nil {
		return nil, err
	}
	response := &adminv1.ListMasterKeysResponse{RootKeyId: records.Directory.GetCluster().GetRootKeyId()}
	_, response.RootKeyPending = masterkeys.NextRootKey(records.Directory)
	for _, node := range records.Directory.GetNodes() {
		if node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			response.Nodes = append(response.Nodes, &adminv1.NodeRootKeys{Node: node.GetName(), RootKeyIds: node.GetRootKeyIds()})
		}
	}
	slices.SortFunc(response.GetNodes(), func(a, b *adminv1.NodeRootKeys) int { return cmp.Compare(a.GetNode(), b.GetNode()) })
	response.Keys, err = h.catalog.ListMasterKeys(ctx)
	return response, err
}

// RotateMasterKeys implements MasterKeyService.
func (h *masterKeyHandler) RotateMasterKeys(ctx context.Context, req *adminv1.RotateMasterKeysRequest) (*adminv1.RotateMasterKeysResponse, error) {
	if len(req.GetKinds()) == 0 {
		return nil, mvcc.Invalid("kinds", "is required")
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	return &adminv1.RotateMasterKeysResponse{}, h.catalog.RotateMasterKeys(ctx, req.GetKinds(), req.GetSignNow())
}

// RetireMasterKey implements MasterKeyService.
func (h *masterKeyHandler) RetireMasterKey(ctx context.Context, req *adminv1.RetireMasterKeyRequest) (*adminv1.RetireMasterKeyResponse, error) {
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	if !req.GetForce() {
		if err := h.checkUnused(ctx, req.GetId()); err != nil {
			return nil, err
		}
	}
	return &adminv1.RetireMasterKeyResponse{}, h.catalog.RetireMasterKey(ctx, req.GetId(), req.GetForce())
}

// checkUnused fails if a credential depends on a key, or if the scan does not finish before the call's deadline. It first checks
// for short-lived credentials, because while they exist running calls can add credentials that the scan would miss.
func (h *masterKeyHandler) checkUnused(ctx context.Context, id string) error {
	key, err := h.catalog.RetirableMasterKey(ctx, id)
	if err != nil || key.GetKind() == adminv1.MasterKeyKind_MASTER_KEY_KIND_TOKENS { // tokens are not stored
		return err
	}
	rejected := &tenancy.WrongStateError{What: fmt.Sprintf("the master key %q", id)}
	for req := (&adminv1.ScanDependentsRequest{Kind: key.GetKind()}); ; {
		page, err := h.ScanDependents(ctx, req)
		if err != nil {
			return err
		}
		for _, d := range page.GetDependents() {
			if slices.Contains(d.GetKeyIds(), id) {
				rejected.State = fmt.Sprintf("in use by %s of %s: call ScanDependents with reencrypt, and replace the credentials that it returns",
					d.GetCredential(), cmp.Or(d.GetTenant(), "the operators"))
				return rejected
			}
		}
		if req.PageToken = page.GetNextPageToken(); req.GetPageToken() == "" {
			return nil
		}
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < 2*scanTime {
			rejected.State = "possibly in use, because the cluster is too large to check in one call: check all pages of ScanDependents, and then set force"
			return rejected
		}
	}
}

// ScanDependents implements MasterKeyService.
func (h *masterKeyHandler) ScanDependents(ctx context.Context, req *adminv1.ScanDependentsRequest) (_ *adminv1.ScanDependentsResponse, err error) {
	if req.GetReencrypt() {
		if err := h.serving(); err != nil {
			return nil, err
		}
	}
	s := &dependentScan{masterKeyHandler: h, reencrypt: req.GetReencrypt(), deadline: time.Now().Add(scanTime)}
	var next string
	switch stage, after, _ := strings.Cut(req.GetPageToken(), ":"); {
	case req.GetKind() == adminv1.MasterKeyKind_MASTER_KEY_KIND_AWS:
		s.found, next, err = h.catalog.AWSDependents(ctx, req.GetPageToken())
	case req.GetKind() != adminv1.MasterKeyKind_MASTER_KEY_KIND_SECRETS:
		err = mvcc.Invalid("kind", "must be MASTER_KEY_KIND_AWS or MASTER_KEY_KIND_SECRETS")
	case stage == "":
		next, err = s.providers(ctx, []tenancy.TenantID{""}, ":", stageSSO+":")
	case stage == stageSSO:
		next, err = s.tenantProviders(ctx, after)
	case stage == stagePush:
		next, err = s.targets(ctx, after)
	default:
		err = mvcc.Invalid("page_token", "is not from an earlier response")
	}
	for _, d := range s.found {
		d.Advice = cmp.Or(d.GetAdvice(), "none: 'flotilla master-key retire' re-encrypts it")
	}
	return &adminv1.ScanDependentsResponse{Dependents: s.found, NextPageToken: next}, err
}

// A dependentScan is one page of ScanDependents. Its methods return the next page token.
type dependentScan struct {
	*masterKeyHandler
	reencrypt bool
	deadline  time.Time
	found     []*adminv1.KeyDependent
}

func (s *dependentScan) isFull() bool {
	return len(s.found) >= scanDependents || time.Now().After(s.deadline)
}

func (s *dependentScan) tenantProviders(ctx context.Context, after string) (string, error) {
	tenants, last, err := s.catalog.SSOTenants(ctx, after)
	if err != nil {
		return "", err
	}
	end := stagePush + ":"
	if last != "" {
		end = stageSSO + ":" + last
	}
	return s.providers(ctx, tenants, stageSSO+":"+after, end)
}

// providers scans the tenants between the page tokens at and end.
func (s *dependentScan) providers(ctx context.Context, tenants []tenancy.TenantID, at, end string) (string, error) {
	scan := sso.Scan{Catalog: s.catalog, Reencrypt: s.reencrypt, Now: s.now()}
	for _, tenant := range tenants {
		found, finished, err := scan.Tenant(ctx, tenant, s.deadline)
		if err != nil || !finished {
			return at, err
		}
		if s.found, at = append(s.found, found...), stageSSO+":"+string(tenant); s.isFull() {
			return at, nil
		}
	}
	return end, nil
}

// targets scans push targets. The position is the last finished TENANT/NAMESPACE. If a page ends within a namespace, a space
// and the last TENANT/NAMESPACE/QUEUE follow.
func (s *dependentScan) targets(ctx context.Context, position string) (string, error) {
	finished, unfinished, _ := strings.Cut(position, " ")
	list, last, err := s.catalog.StoredNamespaces(ctx, finished)
	if err != nil {
		return "", err
	}
	for _, ns := range list {
		name := string(ns.Tenant) + "/" + ns.Name
		after, continues := strings.CutPrefix(unfinished, name+"/")
		if !continues {
			after = ""
		}
		if after, err = s.namespace(ctx, ns, after); err != nil || after != "" {
			return stagePush + ":" + finished + " " + name + "/" + after, err
		}
		if finished = name; s.isFull() {
			last = name
			break
		}
	}
	if last == "" {
		return "", nil
	}
	return stagePush + ":" + last, nil
}

// namespace returns the queue to continue after. A namespace that rejects reads, for example in a quarantine, may depend on
// any old key.
func (s *dependentScan) namespace(ctx context.Context, ns namespaces.Stored, after string) (string, error) {
	found, next, unread := s.pusher.Dependents(ctx, ns, after, s.reencrypt, s.deadline)
	s.found = append(s.found, found...)
	switch {
	case unread == nil && ns.Asleep:
		_ = s.catalog.Sleep(ctx, ns.Tenant, ns.Name) // the read has woken it, but it works in either state
		return next, nil
	case unread == nil, errors.Is(unread, tenancy.ErrNamespaceNotFound), errors.Is(unread, tenancy.ErrTenantNotFound):
		return next, nil
	}
	key, err := s.catalog.ReadSecretsKey(ctx)
	if err != nil {
		return "", unread
	}
	d := &adminv1.KeyDependent{Tenant: string(ns.Tenant), Credential: "any push target in " + ns.Name, Advice: "try again, because the namespace could not be read: " + unread.Error()}
	for _, old := range key.All()[1:] {
		d.KeyIds = append(d.KeyIds, old.ID())
	}
	s.found = append(s.found, d)
	return "", nil
}
