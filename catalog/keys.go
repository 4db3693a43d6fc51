package catalog

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	clusterKey          = "cluster"
	revocationsKey      = "revocations"
	nodesPrefix         = "nodes/"
	livePrefix          = "live/"
	placementsPrefix    = "placements/"
	shardsPrefix        = "shards/"
	tenantsPrefix       = "tenants/"
	operatorsKey        = "operators" // rewritten whenever an operator changes
	operatorsPrefix     = "operators/"
	operatorIssuersKey  = "operator-issuers"
	sessionsPrefix      = "sessions/"
	auditPrefix         = "audit/"
	auditCursorKey      = "audit-cursor"
	purgesPrefix        = "purges/"
	pairKeyKey          = "pair-key"
	secretsKeyKey       = "secrets-key"
	keyringKey          = "master-keys" // rewritten whenever a master key changes
	tokenKeysPrefix     = "token-keys/"
	duePrefix           = "due/"
	endedKeysPrefix     = "ended-keys/"
	removedPrefix       = "removed-tenants/"
	usageEndsPrefix     = "usage-ends/"
	usageBatchesPrefix  = "usage-new/"   // in the ledger
	usageCursorKey      = "usage-cursor" // in the ledger
	stepsPrefix         = "placement-steps/"
	movesPrefix         = "moves/"
	namespacesPrefix    = "namespaces/"
	numbersPrefix       = "namespace-numbers/"
	tenantNumbersPrefix = "tenant-numbers/"
	issuersPrefix       = "issuers/"
	tenantKeysPrefix    = "tenant-keys/"
	repairKey           = "repair"
	marksKey            = "marks"
	changedPrefix       = "changed/"
	sourcesPrefix       = "sources/"
)

func nodeKey(id string) string { return nodesPrefix + id }

func liveKey(node string) string { return livePrefix + node }

func placementKey(id shards.ShardID) string { return fmt.Sprintf("%s%d", placementsPrefix, id) }

func shardKey(id shards.ShardID) string { return fmt.Sprintf("%s%d", shardsPrefix, id) }

// parseShard parses the shard number at the end of a key.
func parseShard(name string) (shards.ShardID, error) {
	id, err := strconv.ParseUint(name, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("invalid shard number in the catalog: %w", err)
	}
	return shards.ShardID(id), nil
}

func tenantKey(id tenancy.TenantID) string { return tenantsPrefix + string(id) }

func issuersKey(tenant tenancy.TenantID) string { return issuersPrefix + string(tenant) }

func sessionPrefix(tenant tenancy.TenantID) string { return sessionsPrefix + string(tenant) + "/" }

func sessionKey(tenant tenancy.TenantID, id string) string { return sessionPrefix(tenant) + id }

func tokenKeyKey(id string) string { return tokenKeysPrefix + id }

func operatorKey(name string) string { return operatorsPrefix + name }

// auditID sorts entries by time. A random suffix separates entries in the same millisecond.
func auditID(at time.Time, suffix string) string {
	return fmt.Sprintf("%016x-%s", max(at.UnixMilli(), 0), suffix)
}

// tenantAuditPrefix is followed by the IDs of a tenant's audit log entries.
func tenantAuditPrefix(number tenancy.TenantNumber) string {
	return fmt.Sprintf("tenant-audit/%016x/", uint64(number))
}

// stepKey is a slot in the ring buffer of placement steps.
func stepKey(slot int) string { return fmt.Sprintf("%s%03d", stepsPrefix, slot) }

// moveStepKey is a slot in the ring buffer of namespace moves.
func moveStepKey(slot int) string { return fmt.Sprintf("%s%s%03d", stepsPrefix, moveStepMark, slot) }

// moveStepMark distinguishes the keys of the two ring buffers.
const moveStepMark = "m"

func moveKey(ns tenancy.NamespaceID) string { return fmt.Sprintf("%s%d", movesPrefix, ns) }

func purgeKey(ns tenancy.NamespaceID) string { return fmt.Sprintf("%s%d", purgesPrefix, ns) }

// dueKey sorts deleted tenants by the end of their grace period.
func dueKey(purgeMS uint64, tenant tenancy.TenantID) string {
	return fmt.Sprintf("%s%016x-%s", duePrefix, purgeMS, tenant)
}

func removedTenantKey(number tenancy.TenantNumber) string {
	return fmt.Sprintf("%s%016x", removedPrefix, uint64(number))
}

// usageEndKey sorts removed tenants by removal time.
func usageEndKey(removedMS uint64, number tenancy.TenantNumber) string {
	return fmt.Sprintf("%s%016x-%016x", usageEndsPrefix, removedMS, uint64(number))
}

func namespacePrefix(tenant tenancy.TenantID) string { return namespacesPrefix + string(tenant) + "/" }

func namespaceKey(tenant tenancy.TenantID, name string) string { return namespacePrefix(tenant) + name }

func tenantNumberKey(number tenancy.TenantNumber) string {
	return fmt.Sprintf("%s%016x", tenantNumbersPrefix, uint64(number))
}

func numberKey(ns tenancy.NamespaceID) string { return fmt.Sprintf("%s%d", numbersPrefix, ns) }

// changedKey sorts changed names by backup mark.
func changedKey(mark uint64, name string) string {
	return fmt.Sprintf("%s%016x/%s", changedPrefix, mark, name)
}

func sourceKey(clusterID string) string { return sourcesPrefix + clusterID }

func apiKeyKey(id string) string { return "keys/" + id }

func tenantAPIKeysPrefix(tenant tenancy.TenantID) string {
	return tenantKeysPrefix + string(tenant) + "/"
}

func tenantAPIKeyKey(tenant tenancy.TenantID, id string) string {
	return tenantAPIKeysPrefix(tenant) + id
}

// endedKeyKey sorts deleted API keys by deletion time.
func endedKeyKey(at time.Time, id string) string {
	return fmt.Sprintf("%s%016x-%s", endedKeysPrefix, at.UnixMilli(), id)
}

// kindOf returns the first segment of a key. It contains no names, so errors can include it.
func kindOf(key string) string {
	kind, _, _ := strings.Cut(key, "/")
	return kind
}
