package machine

import (
	"fmt"
	"math"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// Level is the highest feature level that this version supports. Each new command and each new stored format requires a new
// level, so that it is used only once all nodes support it. A replica halts at a command that it does not know.
const Level = 13

// levelAccounting is the feature level from which a shard records storage usage.
const levelAccounting = 2

// levelFairAnswers is the feature level from which namespaces get fair shares of the space for stored responses, which are kept
// for retries. Below this level, the shard evicts its oldest responses first, whichever namespace they belong to.
const levelFairAnswers = 3

// LevelQuotas is the feature level from which commands carry the namespace's quotas.
const LevelQuotas = 2

// LevelTenantNumbers is the feature level from which all nodes record usage by tenant number. Older nodes record it by tenant
// name.
const LevelTenantNumbers = 4

// LevelCallers is the feature level from which commands that involve a lease carry their caller's write permissions.
const LevelCallers = 4

// LevelCompared is the feature level from which a retry is compared with the original request that had the same ID.
const LevelCompared = 4

// LevelFences is the feature level from which replicas check the fences of compactions, lease grants and lease revocations.
const LevelFences = 4

// LevelQueues is the feature level that introduced queues, and the message limit in commands.
const LevelQueues = 5

// LevelServices is the feature level that introduced services, configuration documents and work groups, and the permissions for
// them.
const LevelServices = 6

// levelDeletions is the feature level from which a shard records the key ranges in which it has purged tombstones. Watches use
// that record to find out whether they have missed a deletion.
const levelDeletions = 7

// LevelHistorySeconds is the feature level from which commands carry the namespace's history retention.
const LevelHistorySeconds = 7

// LevelMoves is the feature level from which namespaces can move between shards.
const LevelMoves = 8

// LevelSendable is the feature level from which commands that involve schedules list the queues that their caller may send to.
const LevelSendable = 9

// LevelTerms is the feature level from which expiry commands carry the current limits of namespaces whose schedules may be due.
const LevelTerms = 9

// LevelBeginnings is the feature level from which a namespace's ID can determine its first revision. See BeginsAt.
const LevelBeginnings = 9

// LevelAdd is the feature level that introduced the add operation on numeric values.
const LevelAdd = 9

// LevelPurgeTurns is the feature level from which a purge command names the namespace after which it starts.
const LevelPurgeTurns = 9

// LevelInspect is the feature level that introduced the action `inspect`.
const LevelInspect = 9

// LevelEtcdUsers is the feature level from which tenants can be created through the etcd Auth API. All nodes must support this
// first, because an older node that deleted such a tenant would leave the records of the tenant's names behind.
const LevelEtcdUsers = 9

// LevelPacks is the feature level from which shards support backup marks and batched exports, and the catalog can find namespaces
// by ID.
const LevelPacks = 9

// LevelStoredRuns is the feature level from which the ledger records a deleted namespace's storage usage in monthly instead of
// hourly rows.
const LevelStoredRuns = 9

// LevelValuesApart is the feature level from which nodes store values separately from keys on disk. Older versions cannot open
// such a store, so the format is enabled only at a level at which they may no longer join the cluster.
const LevelValuesApart = 9

// LevelSleep is the feature level from which namespaces can be put to sleep.
const LevelSleep = 9

// LevelRewinds is the feature level from which a backup can be restored in place of a live namespace, which is called a rewind.
// All nodes must support this first, because an older node would not rewrite all of the namespace's keys.
const LevelRewinds = 9

// LevelDepartures is the feature level from which namespaces can move between clusters. All nodes must support this first,
// because older gateways would not notice that another cluster serves a namespace.
const LevelDepartures = 9

// levelProposers is the feature level from which a shard records who proposed its entries.
const levelProposers = 10

// levelBoundedCatchUp is the feature level from which the messages that schedules send in one command are limited.
const levelBoundedCatchUp = 10

// LevelReconcile is the feature level from which a rewind compares the restored copy with the namespace that it replaces, so that
// stale leases and fencing tokens do not become valid again. See rewind.go.
const LevelReconcile = 10

// LevelTenantSettings is the feature level from which all nodes enforce a tenant's IP allow-list and its deletion protection.
// From this level on, they also check the version number when a tenant's settings are updated, and index the audit log by tenant.
const LevelTenantSettings = 10

// LevelRowHashes is the feature level from which replicas hash their rows on request.
const LevelRowHashes = 10

// LevelBatchRestores is the feature level from which the record of a namespace that is waiting to be purged does not have to name
// a tenant. Restoring a batch of namespaces creates such records.
const LevelBatchRestores = 10

// LevelPush is the feature level that introduced push targets and the action `queue-push`.
const LevelPush = 10

// LevelActors is the feature level from which commands name their caller, for operations that record it.
const LevelActors = 10

// LevelConstantTerm is the feature level from which no node reports a shard's Raft term on the etcd port.
const LevelConstantTerm = 11

// LevelKeyTTLs is the feature level from which a put or add can carry a TTL.
const LevelKeyTTLs = 11

// LevelOutageGrace is the feature level from which the shard clock stops without a quorum, and leases get a grace period
// afterward. All nodes must support this first, because older replicas would keep their clocks running while the leader's clock
// is stopped.
const LevelOutageGrace = 11

// LevelQuarantine is the feature level from which a namespace can be quarantined.
const LevelQuarantine = 11

// LevelSSOCompatibility is the feature level from which all nodes apply the compatibility settings of a sign-in provider.
const LevelSSOCompatibility = 11

// LevelPeople is the feature level from which all nodes record the person behind an API key or an issuer.
const LevelPeople = 11

// LevelClusterRestores is the feature level from which a cluster backup contains the cluster's records and master keys, and all
// nodes use the master keys of a restored cluster.
const LevelClusterRestores = 11

// LevelRelief is the feature level from which the catalog records hot shards and the time of a namespace's last move, and all nodes
// report reads and bytes by namespace. Below it, namespaces are not moved off hot shards.
const LevelRelief = 11

// levelEarlyAbort is the feature level from which the SETTLE step of a move stores the namespace's new epoch even if the move was
// aborted before its first step.
const levelEarlyAbort = 11

// LevelRevocations is the feature level from which all nodes reject revoked certificates and lost replicas, and record what a
// later revocation needs: the certificates of etcd users, and the person behind a push target.
const LevelRevocations = 12

// LevelStages is the feature level from which a client's command can advance the stage of a move (see stepRouted), and from which
// schedules follow a wall clock that was set back while their namespace was paused.
const LevelStages = 12

// LevelMasterKeys is the feature level that introduced root keys and the rotation of master keys.
const LevelMasterKeys = 12

// LevelKeyLimits is the feature level from which all nodes enforce the limits of API keys.
const LevelKeyLimits = 12

// LevelKeyLeases is the feature level from which keys with a TTL have key leases, and tombstones record whether a key expired.
const LevelKeyLeases = 12

// LevelJoinSecret is the feature level from which nodes without certificates prove a join secret, and reject plaintext.
const LevelJoinSecret = 13

// fieldsOfLevels lists the highest field number of internal.v1.Command that each level introduced. Level 3 added no field.
//
//nolint:gochecknoglobals // a constant table
var fieldsOfLevels = [...]struct {
	level uint32
	last  protowire.Number
}{{1, 12}, {2, 16}, {4, 21}, {5, 22}, {6, 24}, {7, 25}, {8, 26}, {9, 28}, {10, 30}, {11, 32}, {12, 33}, {13, 38}}

// levelField is the number of the field in which a command declares its required level.
const levelField = 19

// LevelOf returns the feature level that an encoded internal.v1.Command requires. It returns math.MaxUint32 if the command is
// malformed or unknown to this version.
func LevelOf(command []byte) uint32 {
	level := uint32(1)
	for len(command) > 0 {
		number, kind, n := protowire.ConsumeTag(command)
		brought := 0
		for brought < len(fieldsOfLevels) && number > fieldsOfLevels[brought].last {
			brought++
		}
		if n < 0 || brought == len(fieldsOfLevels) {
			return math.MaxUint32
		}
		level = max(level, fieldsOfLevels[brought].level)
		command = command[n:]
		if number == levelField {
			said, _ := protowire.ConsumeVarint(command)
			level = max(level, uint32(min(said, math.MaxUint32)))
		}
		if n = protowire.ConsumeFieldValue(number, kind, command); n < 0 {
			return math.MaxUint32
		}
		command = command[n:]
	}
	return level
}

// raiseLevel raises the shard's feature level, which enables that level's behavior. It never lowers the level.
func (m *Machine) raiseLevel(b Batch, req *internalv1.RaiseLevel) (proto.Message, error) {
	level := req.GetLevel()
	if level > Level {
		return nil, fmt.Errorf("%w: the shard is raised to feature level %d, this version knows %d: a newer version wrote it", ErrBadEntry, level, Level)
	}
	if before := m.shard.GetLevel(); before > 0 && before < LevelRowHashes && level >= LevelRowHashes {
		if err := m.findTimers(b); err != nil { // dropNamespaceSlice explains why the timers are scanned again
			return nil, err
		}
	}
	limited, indexed := m.limitsWork(), m.ShardLevel() >= LevelTenants
	m.shard.Level = max(m.shard.GetLevel(), level)
	if m.limitsWork() && !limited { // replicas differ in which paused timers they have passed, but the cursors must agree
		if err := m.findTimers(b); err != nil {
			return nil, err
		}
		if err := m.startBackfill(b); err != nil {
			return nil, err
		}
	}
	if m.ShardLevel() >= LevelTenants && !indexed {
		if err := m.indexOldTimers(b, nil); err != nil {
			return nil, err
		}
	}
	if m.shard.GetLevel() >= levelAccounting && m.shard.GetAccountedFromMs() == 0 {
		m.shard.AccountedFromMs = max(m.Now(), 1) // 0 means that accounting has not started
	}
	return &internalv1.RaiseLevelResponse{Level: m.shard.GetLevel()}, nil
}

// LevelInvalidate is the feature level from which a restore invalidates the fencing tokens and receipts of its backup (B4).
const LevelInvalidate = 12

// LevelSkipLost is the feature level from which a shard records that it has skipped lost writes. See skip_lost.go.
const LevelSkipLost = 13

// LevelEvicted is the feature level from which a retry is recognized after its response was evicted from memory.
const LevelEvicted = 13

// LevelHolders is the feature level from which a rewind leaves locks, leaderships and partitions with their holders (B5).
const LevelHolders = 13
