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
	nodesPrefix         = "nodes/"
	livePrefix          = "live/"
	placementsPrefix    = "placements/"
	shardsPrefix        = "shards/"
	tenantsPrefix       = "tenants/"
	operatorsKey        = "operators" // rewritten with each change of them
	operatorsPrefix     = "operators/"
	auditPrefix         = "audit/"
	purgesPrefix        = "purges/"
	pairKeyKey          = "pair-key"
	tokenKeysPrefix     = "token-keys/"
	duePrefix           = "due/"
	endedKeysPrefix     = "ended-keys/"
	removedPrefix       = "removed-tenants/"
	usageEndsPrefix     = "usage-ends/"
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
)

func nodeKey(id string) string { return nodesPrefix + id }

func liveKey(node string) string { return livePrefix + node }

func placementKey(id shards.ShardID) string { return fmt.Sprintf("%s%d", placementsPrefix, id) }

func shardKey(id shards.ShardID) string { return fmt.Sprintf("%s%d", shardsPrefix, id) }

// parseShard is the shard of a key's last part.
func parseShard(name string) (shards.ShardID, error) {
	id, err := strconv.ParseUint(name, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("invalid shard number in the catalog: %w", err)
	}
	return shards.ShardID(id), nil
}

func tenantKey(id tenancy.TenantID) string { return tenantsPrefix + string(id) }

func issuersKey(tenant tenancy.TenantID) string { return issuersPrefix + string(tenant) }

func tokenKeyKey(id string) string { return tokenKeysPrefix + id }

func operatorKey(name string) string { return operatorsPrefix + name }

// auditKey orders entries by time; chance tells those of one millisecond apart.
func auditKey(at time.Time, chance string) string {
	return fmt.Sprintf("%s%016x-%s", auditPrefix, at.UnixMilli(), chance)
}

// stepKey is one of the places for steps of placement, which are used in turns.
func stepKey(slot int) string { return fmt.Sprintf("%s%03d", stepsPrefix, slot) }

// moveStepKey is one of the places for steps that were moves of namespaces, likewise.
func moveStepKey(slot int) string { return fmt.Sprintf("%s%s%03d", stepsPrefix, moveStepMark, slot) }

// moveStepMark tells their places from the others.
const moveStepMark = "m"

func moveKey(ns tenancy.NamespaceID) string { return fmt.Sprintf("%s%d", movesPrefix, ns) }

func purgeKey(ns tenancy.NamespaceID) string { return fmt.Sprintf("%s%d", purgesPrefix, ns) }

// dueKey orders tenants by when their data is to be removed.
func dueKey(purgeMS uint64, tenant tenancy.TenantID) string {
	return fmt.Sprintf("%s%016x-%s", duePrefix, purgeMS, tenant)
}

func removedTenantKey(number tenancy.TenantNumber) string {
	return fmt.Sprintf("%s%016x", removedPrefix, uint64(number))
}

// usageEndKey orders tenants that are gone by when that was.
func usageEndKey(removedMS uint64, number tenancy.TenantNumber) string {
	return fmt.Sprintf("%s%016x-%016x", usageEndsPrefix, removedMS, uint64(number))
}

func namespacePrefix(tenant tenancy.TenantID) string { return namespacesPrefix + string(tenant) + "/" }

func namespaceKey(tenant tenancy.TenantID, name string) string { return namespacePrefix(tenant) + name }

func tenantNumberKey(number tenancy.TenantNumber) string {
	return fmt.Sprintf("%s%016x", tenantNumbersPrefix, uint64(number))
}

func numberKey(ns tenancy.NamespaceID) string { return fmt.Sprintf("%s%d", numbersPrefix, ns) }

// changedKey orders what has changed by the mark under which it did.
func changedKey(mark uint64, name string) string {
	return fmt.Sprintf("%s%016x/%s", changedPrefix, mark, name)
}

func apiKeyKey(id string) string { return "keys/" + id }

func tenantAPIKeysPrefix(tenant tenancy.TenantID) string {
	return tenantKeysPrefix + string(tenant) + "/"
}

func tenantAPIKeyKey(tenant tenancy.TenantID, id string) string {
	return tenantAPIKeysPrefix(tenant) + id
}

// endedKeyKey orders API keys that are gone by when that was.
func endedKeyKey(at time.Time, id string) string {
	return fmt.Sprintf("%s%016x-%s", endedKeysPrefix, at.UnixMilli(), id)
}

// kindOf is the part of a key that may stand in an error: no names.
func kindOf(key string) string {
	kind, _, _ := strings.Cut(key, "/")
	return kind
}
