package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// A tenant is copied to the new cluster once, and the copies are independent after that. A move must not
// restore access that has since been revoked in the old cluster.

// access holds a tenant's credentials and access settings in one cluster.
type access struct {
	*internalv1.TenantBackupState
	createdMS uint64
}

func (m *Move) accessIn(ctx context.Context, c *Copier) (access, error) {
	a := access{TenantBackupState: &internalv1.TenantBackupState{}}
	tenant, err := retry(ctx, c, c.Cluster.GetTenant, &adminv1.GetTenantRequest{Tenant: m.Tenant})
	if err != nil {
		return a, err
	}
	exported, err := retry(ctx, c, c.Cluster.ExportTenant, &adminv1.ExportTenantRequest{Tenant: m.Tenant})
	if err != nil {
		return a, err
	}
	a.createdMS = uint64(tenant.GetTenant().GetCreateTime().AsTime().UnixMilli())
	if err := proto.Unmarshal(exported.GetState(), a.TenantBackupState); err != nil {
		return a, fmt.Errorf("decode the tenant %s: %w", m.Tenant, err)
	}
	return a, nil
}

// checkAccess stops the move if the new cluster grants access that the old cluster does not.
func (m *Move) checkAccess(ctx context.Context) error {
	if m.AllowWiderAccess {
		return nil
	}
	here, err := m.accessIn(ctx, &m.from)
	if err != nil {
		return err
	}
	there, err := m.accessIn(ctx, &m.to)
	if err != nil {
		return err
	}
	wider := slices.Concat(widerSettings(here, there), widerKeys(here, there))
	if len(wider) == 0 {
		return nil
	}
	return fmt.Errorf("the other cluster grants access to %s that this cluster does not: %s. Make the same changes there, or add --allow-wider-access",
		m.Tenant, strings.Join(wider, "; "))
}

func widerSettings(here, there access) (wider []string) {
	if here.suspended() && !there.suspended() {
		wider = append(wider, "the tenant is suspended here")
	}
	for _, issuer := range there.GetIssuers().GetIssuers() {
		if !slices.ContainsFunc(here.GetIssuers().GetIssuers(), func(i *flotillav1.Issuer) bool { return proto.Equal(i, issuer) }) {
			wider = append(wider, fmt.Sprintf("the issuer %s is deleted or different here", issuer.GetName()))
		}
	}
	if allowsMore(there.GetRecord().GetAllowList(), here.GetRecord().GetAllowList()) {
		wider = append(wider, "the tenant's allow-list is narrower here")
	}
	if p := there.GetIssuers().GetSso().GetProvider(); p != nil && !proto.Equal(p, here.GetIssuers().GetSso().GetProvider()) {
		wider = append(wider, "the single sign-on provider or its roles are deleted or different here")
	}
	for _, origin := range there.GetRecord().GetOrigins() {
		if !slices.Contains(here.GetRecord().GetOrigins(), origin) {
			wider = append(wider, fmt.Sprintf("the origin %s is not allowed here", origin))
		}
	}
	return wider
}

func widerKeys(here, there access) (wider []string) {
	keys := make(map[string]*internalv1.APIKeyRecord)
	for _, key := range here.GetApiKeys() {
		keys[key.GetId()] = key.GetRecord()
	}
	// Two tenants are related if one is a copy of the other. Unrelated tenants never shared a key.
	related := here.hasCopiedKey() || there.hasCopiedKey() ||
		slices.ContainsFunc(there.GetApiKeys(), func(key *internalv1.APIKeyBackup) bool { return keys[key.GetId()] != nil })
	for _, key := range there.GetApiKeys() {
		ours, expires := keys[key.GetId()], key.GetRecord().GetExpireTimeMs()
		switch {
		case expires != 0 && expires <= there.GetTimeMs():
		case ours == nil:
			// A key that is older than the later of the two tenants was in both. A newer key was created in the other cluster.
			if related && key.GetRecord().GetCreateTimeMs() < max(here.createdMS, there.createdMS) {
				wider = append(wider, fmt.Sprintf("the API key %s is revoked here", key.GetId()))
			}
		case ours.GetExpireTimeMs() != 0 && (expires == 0 || expires > ours.GetExpireTimeMs()):
			at := time.UnixMilli(int64(ours.GetExpireTimeMs())).UTC().Format(time.RFC3339)
			wider = append(wider, fmt.Sprintf("the API key %s expires here at %s", key.GetId(), at))
		case allowsMore(key.GetRecord().GetAllowList(), ours.GetAllowList()):
			wider = append(wider, fmt.Sprintf("the allow-list of the API key %s is narrower here", key.GetId()))
		case !tenancy.ParseKeyLimits("", key.GetRecord().GetLimits()).Within(tenancy.ParseKeyLimits("", ours.GetLimits())):
			wider = append(wider, fmt.Sprintf("the limits of the API key %s are lower here", key.GetId()))
		}
	}
	return wider
}

// allowsMore reports whether the first allow-list may admit an address that the second does not.
func allowsMore(there, here []string) bool {
	theirs, err := allowlist.Parse(there)
	ours, oursErr := allowlist.Parse(here)
	return err != nil || oursErr != nil || !theirs.Within(ours)
}

func (a access) suspended() bool {
	return a.GetRecord().GetState() == internalv1.TenantState_TENANT_STATE_SUSPENDED
}

// hasCopiedKey reports whether an API key is older than its tenant.
func (a access) hasCopiedKey() bool {
	return slices.ContainsFunc(a.GetApiKeys(), func(key *internalv1.APIKeyBackup) bool { return key.GetRecord().GetCreateTimeMs() < a.createdMS })
}

// warn reports that AWS access keys will stop working.
func (m *Move) warn(ctx context.Context, here *adminv1.SendNamespaceResponse) error {
	if m.Warn == nil || here.GetNoAwsAccessKeys() {
		return nil
	}
	keys, err := retry(ctx, &m.from, m.From.ListAPIKeys, &adminv1.ListAPIKeysRequest{Tenant: m.Tenant})
	if err != nil || !slices.ContainsFunc(keys.GetApiKeys(), m.usesQueues) {
		return err
	}
	return m.Warn(fmt.Sprintf("AWS access keys of %s do not work in the other cluster, because each cluster derives their secrets differently. "+
		"If its applications use SQS, create new ones there after --prepare: flotilla key create --tenant %s --aws", m.Tenant, m.Tenant))
}

// usesQueues reports whether a key could be used with the namespace through SQS. The cluster does not record which keys are.
func (m *Move) usesQueues(key *flotillav1.APIKey) bool {
	permissions, err := tenancy.ParsePermissions(key.GetPermissions())
	return err != nil || slices.ContainsFunc(permissions, func(p tenancy.Permission) bool {
		return p.Actions&(tenancy.ActionQueueSend|tenancy.ActionQueueReceive|tenancy.ActionInspect) != 0 && (p.Namespace == "" || p.Namespace == m.Namespace)
	})
}
