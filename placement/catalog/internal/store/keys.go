package store

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// The keys of single records, and the prefixes of the other kinds.
const (
	ClusterKey          = "cluster"
	RevocationsKey      = "revocations"
	NodesPrefix         = "nodes/"
	LivePrefix          = "live/"
	PlacementsPrefix    = "placements/"
	ShardsPrefix        = "shards/"
	TenantsPrefix       = "tenants/"
	OperatorsKey        = "operators" // rewritten whenever an operator changes
	OperatorsPrefix     = "operators/"
	OperatorIssuersKey  = "operator-issuers"
	SessionsPrefix      = "sessions/"
	AuditPrefix         = "audit/"
	AuditCursorKey      = "audit-cursor"
	PurgesPrefix        = "purges/"
	PairKeyKey          = "pair-key"
	SecretsKeyKey       = "secrets-key"
	KeyringKey          = "master-keys" // rewritten whenever a master key changes
	TokenKeysPrefix     = "token-keys/"
	DuePrefix           = "due/"
	EndedKeysPrefix     = "ended-keys/"
	RemovedPrefix       = "removed-tenants/"
	UsageEndsPrefix     = "usage-ends/"
	UsageBatchesPrefix  = "usage-new/"   // in the ledger
	UsageCursorKey      = "usage-cursor" // in the ledger
	StepsPrefix         = "placement-steps/"
	MovesPrefix         = "moves/"
	NamespacesPrefix    = "namespaces/"
	NumbersPrefix       = "namespace-numbers/"
	TenantNumbersPrefix = "tenant-numbers/"
	IssuersPrefix       = "issuers/"
	TenantKeysPrefix    = "tenant-keys/"
	RepairKey           = "repair"
	MarksKey            = "marks"
	ChangedPrefix       = "changed/"
	SourcesPrefix       = "sources/"
	LocationsPrefix     = "backup-locations/"
)

// BackupLocationKey is the key of a BackupLocationRecord. It has a hash, because an address can be longer than a key.
func BackupLocationKey(address string) string {
	return fmt.Sprintf("%s%x", LocationsPrefix, sha256.Sum256([]byte(address)))
}

// NodeKey is the key of a NodeRecord.
func NodeKey(id string) string { return NodesPrefix + id }

// LiveKey is the key that is attached to a node's liveness lease.
func LiveKey(node string) string { return LivePrefix + node }

// PlacementKey is the key of a PlacementRecord.
func PlacementKey(id shards.ShardID) string { return fmt.Sprintf("%s%d", PlacementsPrefix, id) }

// ShardKey is the key of a ShardRecord.
func ShardKey(id shards.ShardID) string { return fmt.Sprintf("%s%d", ShardsPrefix, id) }

// ParseShard parses the shard number at the end of a key.
func ParseShard(name string) (shards.ShardID, error) {
	id, err := strconv.ParseUint(name, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("invalid shard number in the catalog: %w", err)
	}
	return shards.ShardID(id), nil
}

// TenantKey is the key of a TenantRecord.
func TenantKey(id tenancy.TenantID) string { return TenantsPrefix + string(id) }

// IssuersKey is the key of a tenant's IssuersRecord.
func IssuersKey(tenant tenancy.TenantID) string { return IssuersPrefix + string(tenant) }

// SessionPrefix is followed by the IDs of a tenant's sessions.
func SessionPrefix(tenant tenancy.TenantID) string { return SessionsPrefix + string(tenant) + "/" }

// SessionKey is the key of an SSOSessionRecord. The tenant is empty for operators.
func SessionKey(tenant tenancy.TenantID, id string) string { return SessionPrefix(tenant) + id }

// TokenKeyKey is the key of a TokenKeyRecord.
func TokenKeyKey(id string) string { return TokenKeysPrefix + id }

// OperatorKey is the key of an OperatorRecord.
func OperatorKey(name string) string { return OperatorsPrefix + name }

// AuditID sorts entries by time. A random suffix separates entries in the same millisecond.
func AuditID(at time.Time, suffix string) string {
	return fmt.Sprintf("%016x-%s", max(at.UnixMilli(), 0), suffix)
}

// TenantAuditPrefix is followed by the IDs of a tenant's audit log entries.
func TenantAuditPrefix(number tenancy.TenantNumber) string {
	return fmt.Sprintf("tenant-audit/%016x/", uint64(number))
}

// StepKey is a slot in the ring buffer of placement steps.
func StepKey(slot int) string { return fmt.Sprintf("%s%03d", StepsPrefix, slot) }

// MoveStepKey is a slot in the ring buffer of namespace moves.
func MoveStepKey(slot int) string { return fmt.Sprintf("%s%s%03d", StepsPrefix, MoveStepMark, slot) }

// MoveStepMark distinguishes the keys of the two ring buffers.
const MoveStepMark = "m"

// MoveKey is the key of a NamespaceMoveRecord.
func MoveKey(ns tenancy.NamespaceID) string { return fmt.Sprintf("%s%d", MovesPrefix, ns) }

// PurgeKey is the key of a PurgeRecord.
func PurgeKey(ns tenancy.NamespaceID) string { return fmt.Sprintf("%s%d", PurgesPrefix, ns) }

// DueKey sorts deleted tenants by the end of their grace period.
func DueKey(purgeMS uint64, tenant tenancy.TenantID) string {
	return fmt.Sprintf("%s%016x-%s", DuePrefix, purgeMS, tenant)
}

// RemovedTenantKey is the key of a RemovedTenantRecord.
func RemovedTenantKey(number tenancy.TenantNumber) string {
	return fmt.Sprintf("%s%016x", RemovedPrefix, uint64(number))
}

// UsageEndKey sorts removed tenants by removal time.
func UsageEndKey(removedMS uint64, number tenancy.TenantNumber) string {
	return fmt.Sprintf("%s%016x-%016x", UsageEndsPrefix, removedMS, uint64(number))
}

// NamespacePrefix is followed by the names of a tenant's namespaces.
func NamespacePrefix(tenant tenancy.TenantID) string { return NamespacesPrefix + string(tenant) + "/" }

// NamespaceKey is the key of a NamespaceRecord.
func NamespaceKey(tenant tenancy.TenantID, name string) string { return NamespacePrefix(tenant) + name }

// TenantNumberKey is the key of the IndexRecord with a tenant's name.
func TenantNumberKey(number tenancy.TenantNumber) string {
	return fmt.Sprintf("%s%016x", TenantNumbersPrefix, uint64(number))
}

// NumberKey is the key of the IndexRecord with a namespace's name.
func NumberKey(ns tenancy.NamespaceID) string { return fmt.Sprintf("%s%d", NumbersPrefix, ns) }

// ChangedKey sorts changed names by backup mark.
func ChangedKey(mark uint64, name string) string {
	return fmt.Sprintf("%s%016x/%s", ChangedPrefix, mark, name)
}

// SourceKey is the key of a SourceRecord.
func SourceKey(clusterID string) string { return SourcesPrefix + clusterID }

// APIKeyKey is the key of an APIKeyRecord.
func APIKeyKey(id string) string { return "keys/" + id }

// TenantAPIKeysPrefix is followed by the IDs of a tenant's API keys.
func TenantAPIKeysPrefix(tenant tenancy.TenantID) string {
	return TenantKeysPrefix + string(tenant) + "/"
}

// TenantAPIKeyKey is an entry in the index of a tenant's API keys.
func TenantAPIKeyKey(tenant tenancy.TenantID, id string) string {
	return TenantAPIKeysPrefix(tenant) + id
}

// EndedKeyKey sorts deleted API keys by deletion time.
func EndedKeyKey(at time.Time, id string) string {
	return fmt.Sprintf("%s%016x-%s", EndedKeysPrefix, at.UnixMilli(), id)
}

// KindOf returns the first segment of a key. It contains no names, so errors can include it.
func KindOf(key string) string {
	kind, _, _ := strings.Cut(key, "/")
	return kind
}
