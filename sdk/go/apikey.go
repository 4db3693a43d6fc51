package flotilla

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Permission allows actions on the keys and names with a given prefix in a namespace.
type Permission = flotillav1.Permission

// The actions that a Permission can allow.
const (
	ActionRead         = flotillav1.Action_ACTION_READ
	ActionWrite        = flotillav1.Action_ACTION_WRITE
	ActionWatch        = flotillav1.Action_ACTION_WATCH
	ActionLease        = flotillav1.Action_ACTION_LEASE
	ActionLock         = flotillav1.Action_ACTION_LOCK
	ActionQueueSend    = flotillav1.Action_ACTION_QUEUE_SEND
	ActionQueueReceive = flotillav1.Action_ACTION_QUEUE_RECEIVE
	ActionAdmin        = flotillav1.Action_ACTION_ADMIN

	ActionServiceRegister = flotillav1.Action_ACTION_SERVICE_REGISTER
	ActionServiceResolve  = flotillav1.Action_ACTION_SERVICE_RESOLVE
	ActionConfigPublish   = flotillav1.Action_ACTION_CONFIG_PUBLISH
	ActionConfigRead      = flotillav1.Action_ACTION_CONFIG_READ
	ActionWorkGroup       = flotillav1.Action_ACTION_WORK_GROUP
	ActionInspect         = flotillav1.Action_ACTION_INSPECT
	ActionQueuePush       = flotillav1.Action_ACTION_QUEUE_PUSH
	ActionMetrics         = flotillav1.Action_ACTION_METRICS
	ActionRateLimitCheck  = flotillav1.Action_ACTION_RATE_LIMIT_CHECK
)

// APIKeySpec describes an API key to create.
type APIKeySpec struct {
	// Description is a human-readable description, up to 256 bytes.
	Description string
	// Expire is the expiration time, or zero for never.
	Expire time.Time
	// Permissions has up to 64 entries. If it is empty, the key has full access to the tenant.
	Permissions []*Permission
	// AllowList restricts the key to up to 100 IP addresses or CIDR ranges. It defaults to the list of the client's key.
	AllowList []string
	// Limits are the key's own limits.
	Limits APIKeyLimits
}

// APIKeyLimits are an API key's own limits, which it shares with its tokens and replacements. They cannot be higher than the
// tenant's. 0 means that only the tenant's limit applies. A key with limits cannot create keys or change limits.
type APIKeyLimits struct {
	// RequestsPerSecond and BytesPerSecond apply across all nodes.
	RequestsPerSecond, BytesPerSecond uint64
	// ConnectionsMax applies per node.
	ConnectionsMax uint64
}

func (l APIKeyLimits) proto() *flotillav1.APIKeyLimits {
	return &flotillav1.APIKeyLimits{RequestsPerSecond: &l.RequestsPerSecond, BytesPerSecond: &l.BytesPerSecond, ConnectionsMax: &l.ConnectionsMax}
}

func apiKeyLimits(key *flotillav1.APIKey) APIKeyLimits {
	l := key.GetLimits()
	return APIKeyLimits{RequestsPerSecond: l.GetRequestsPerSecond(), BytesPerSecond: l.GetBytesPerSecond(), ConnectionsMax: l.GetConnectionsMax()}
}

// APIKeyInfo contains an API key's metadata, without its secret.
type APIKeyInfo struct {
	ID          string
	Description string
	CreateTime  time.Time
	// Expire is the expiration time, or zero for never.
	Expire time.Time
	// Permissions lists the key's permissions.
	Permissions []*Permission
	// LastUse is when the key was last used, accurate to ten minutes. It is zero for an unused key.
	LastUse time.Time
	// ReplacedBy is the ID of the replacement key, if this key was rotated.
	ReplacedBy string
	// KeepsNamespaces means that this key, and credentials created with it, cannot delete namespaces regardless of
	// their permissions. It is inherited from the operator who created the key.
	KeepsNamespaces bool
	// AllowList has the addresses from which the key can be used. If it is empty, only the tenant's list applies.
	AllowList []string
	// CreatedBy is the key's creator, as named in the audit log. It is empty if an older version created the key.
	CreatedBy string
	// Person is the signed-in person who created the key, directly or through other credentials. It is empty if none is known.
	Person string
	// Limits are the key's own limits.
	Limits APIKeyLimits
}

// CreateAPIKey creates an API key for the tenant. The secret is the full key, and cannot be retrieved again.
func (c *Client) CreateAPIKey(ctx context.Context, spec APIKeySpec) (info APIKeyInfo, secret string, err error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	req := &flotillav1.CreateAPIKeyRequest{
		Description: spec.Description, ExpireTime: timestampOf(spec.Expire), Permissions: spec.Permissions, AllowList: spec.AllowList,
		Limits: spec.Limits.proto(),
	}
	if err := c.checkServerFor(ctx, req); err != nil {
		return APIKeyInfo{}, "", err
	}
	response, err := c.tenants.CreateAPIKey(ctx, req)
	if err != nil {
		return APIKeyInfo{}, "", fromConnect(err)
	}
	return apiKeyInfo(response.GetApiKey()), response.GetSecret(), nil
}

// SetAPIKeyLimits replaces all of an API key's limits. They take effect within two seconds, including on open streams.
func (c *Client) SetAPIKeyLimits(ctx context.Context, id string, limits APIKeyLimits) error {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	if err := c.checkServer(ctx, ""); err != nil {
		return err
	}
	if _, err := c.settings.UpdateAPIKey(ctx, &flotillav1.UpdateAPIKeyRequest{Id: id, Limits: limits.proto()}); err != nil {
		return fromConnect(err)
	}
	return nil
}

// timestampOf converts t, mapping the zero time to nil.
func timestampOf(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

// timeOf converts t, mapping nil to the zero time.
func timeOf(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

// APIKeys lists the tenant's API keys, sorted by ID.
func (c *Client) APIKeys(ctx context.Context) ([]APIKeyInfo, error) {
	response, err := readWithRetry(ctx, c, &flotillav1.ListAPIKeysRequest{}, c.tenants.ListAPIKeys)
	if err != nil {
		return nil, err
	}
	var list []APIKeyInfo
	for _, key := range response.GetApiKeys() {
		list = append(list, apiKeyInfo(key))
	}
	return list, nil
}

func apiKeyInfo(key *flotillav1.APIKey) APIKeyInfo {
	return APIKeyInfo{
		ID: key.GetId(), Description: key.GetDescription(), CreateTime: key.GetCreateTime().AsTime(), Expire: timeOf(key.GetExpireTime()),
		Permissions: key.GetPermissions(), LastUse: timeOf(key.GetLastUseTime()), ReplacedBy: key.GetReplacedBy(),
		KeepsNamespaces: key.GetKeepsNamespaces(), AllowList: key.GetAllowList(), CreatedBy: key.GetCreatedBy(), Person: key.GetPerson(),
		Limits: apiKeyLimits(key),
	}
}

// RotateAPIKey creates a replacement key with the same permissions, limits and lifetime, starting now. The old key
// stays valid for overlap, up to 30 days. The secret is the full new key, and cannot be retrieved again.
func (c *Client) RotateAPIKey(ctx context.Context, id string, overlap time.Duration) (made, replaced APIKeyInfo, secret string, err error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	response, err := c.tenants.RotateAPIKey(ctx, &flotillav1.RotateAPIKeyRequest{Id: id, Overlap: durationpb.New(overlap)})
	if err != nil {
		return APIKeyInfo{}, APIKeyInfo{}, "", fromConnect(err)
	}
	return apiKeyInfo(response.GetApiKey()), apiKeyInfo(response.GetReplaced()), response.GetSecret(), nil
}

// RevokeAPIKey revokes an API key. This takes effect within two seconds, including on open streams.
func (c *Client) RevokeAPIKey(ctx context.Context, id string) error {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	if _, err := c.tenants.RevokeAPIKey(ctx, &flotillav1.RevokeAPIKeyRequest{Id: id}); err != nil {
		return fromConnect(err)
	}
	return nil
}

// TokenOptions configures Client.Token.
type TokenOptions struct {
	// TTL is the token's lifetime. The default and maximum is 15 minutes.
	TTL time.Duration
	// Permissions restricts the token to a subset of the API key's permissions. By default, it has all of them.
	Permissions []*Permission
	// EventStream makes the token valid only as the access_token parameter in the URL of a server-sent event
	// stream, because EventSource cannot send headers.
	EventStream bool
}

// Token exchanges the client's API key for a short-lived token, which can be used in place of the key. Give it
// to code that should not have the key, such as a web page or a job.
func (c *Client) Token(ctx context.Context, opts *TokenOptions) (token string, expires time.Time, err error) {
	req := &flotillav1.ExchangeTokenRequest{}
	if opts != nil {
		req.Permissions, req.EventStream = opts.Permissions, opts.EventStream
		if opts.TTL != 0 {
			req.Ttl = durationpb.New(opts.TTL)
		}
	}
	response, err := readWithRetry(ctx, c, req, c.auth.ExchangeToken)
	return response.GetToken(), response.GetExpireTime().AsTime(), err
}

// An Identity describes a credential.
type Identity struct {
	// Tenant is the tenant's name.
	Tenant string
	// Actor identifies the caller in the audit log.
	Actor string
	// Permissions lists the credential's permissions. It is never empty.
	Permissions []*Permission
	// Expire is the expiration time, or zero for never.
	Expire time.Time
}

// WhoAmI returns the identity and permissions of the client's credential.
func (c *Client) WhoAmI(ctx context.Context) (*Identity, error) {
	response, err := readWithRetry(ctx, c, &flotillav1.WhoAmIRequest{}, c.auth.WhoAmI)
	if err != nil {
		return nil, err
	}
	me := &Identity{Tenant: response.GetTenant(), Actor: response.GetActor(), Permissions: response.GetPermissions()}
	if response.GetExpireTime() != nil {
		me.Expire = response.GetExpireTime().AsTime()
	}
	return me, nil
}
