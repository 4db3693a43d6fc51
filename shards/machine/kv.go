package machine

import (
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// scope is the context in which a command runs: its namespace, the batch, and its caller's limits and permissions.
type scope struct {
	m     *Machine
	batch Batch
	id    tenancy.NamespaceID
	ns    *namespace
	quota mvcc.Quota
	// writable describes the keys that the caller may write.
	writable writable
	// sendable lists the queues that the caller may send to. nil means all queues.
	sendable *internalv1.KeyPrefixes
	// actor identifies the caller as it appears in the audit log. It comes from internal.v1.Command.actor.
	actor string
	// messagesMax limits the messages per queue. 0 means unlimited.
	messagesMax uint64
	// alone is set if the machine runs the work by itself, such as a lease expiry, and not on behalf of a client.
	alone bool
	// expires is set if keys are deleted because their time is up.
	expires bool
	// endsKeyLeases is set while keys are deleted whose key leases are already removed.
	endsKeyLeases bool
	// tx is the running transaction.
	tx *tx
	// ttls holds the pending changes to the leases of keys with a TTL. They are stored only after the command has succeeded.
	ttls keyTTLs
	// These fields control what is stored for retries of a procedure call. If kept is not nil, it is stored in place of the
	// full response. If forgets is true, no response is stored.
	kept    *internalv1.CallAnswer
	forgets bool
	// writer is returned by keySpace, which saves an allocation per command.
	writer headWriter
}

// alone returns the scope for work that the machine runs by itself, such as a lease expiry. Such work has no caller, so
// permissions and quotas do not apply. The only exception is the limit on messages per queue, which applies to the messages that
// schedules send.
func (m *Machine) alone(b Batch, ns *namespace) *scope {
	return &scope{m: m, batch: b, id: ns.id, ns: ns, alone: true, messagesMax: ns.messagesMax}
}

// expiring is like alone, for work that deletes expired keys.
func (m *Machine) expiring(b Batch, ns *namespace) *scope {
	s := m.alone(b, ns)
	s.expires = true
	return s
}

// mutation is a request that may carry a request id.
type mutation interface {
	proto.Message
	GetRequestId() string
}

// mutate runs a command that changes a namespace. It first checks that this shard serves the namespace at the command's epoch. If
// the command is a retry, it returns the stored response. Otherwise it calls apply, and stores the response for later retries.
func mutate[R mutation, A proto.Message](
	m *Machine, b Batch, c *internalv1.Command, req R, kind requestKind,
	apply func(*scope, R) (A, error),
) (proto.Message, error) {
	id := tenancy.NamespaceID(c.GetNamespaceId())
	ns, err := m.owned(b, id, c.GetEpoch())
	if err != nil {
		return nil, err
	}

	if err := m.learnTenant(b, ns, TenantKey(c.GetTenant())); err != nil {
		return nil, err
	}

	allowed := writableOf(c)
	before, s := ns.state, &m.scope
	*s = scope{
		m: m, batch: b, id: id, ns: ns, quota: quotaOf(c), messagesMax: c.GetMessagesMax(),
		writable: allowed, sendable: c.GetSendable(), actor: c.GetActor(),
	}

	if (c.GetCall() != nil || c.GetTxn() != nil) && !m.predatesStoredLimits() && (s.quota != ns.limits || s.messagesMax != ns.messagesMax) {
		ns.limits, ns.messagesMax = s.quota, s.messagesMax
		m.namespaces.touch(ns)
	}

	s.quota.NoGrowth = reached(c.GetNoGrowth())
	m.meter.Limited, m.meter.ExemptUnits = !m.predatesWorkLimits(), m.meter.Units()
	var asked asked
	if req.GetRequestId() != "" {
		digest := digestOf(id, req.GetRequestId())
		m.requests.numbers.prefetch(digest)
		if put := c.GetPut(); put != nil { // wait for both lookups at the same time
			b.Namespace(id).Prefetch(put.GetKey())
		}
		if asked, err = m.askedOf(c, kind, digest, allowed); err != nil {
			return nil, err
		}
		if !m.predatesEvictedRequests() {
			asked.group = groupOf(id, req.GetRequestId(), c)
		}
		answer, err := m.requests.find(b, &asked)
		if answer == nil && err == nil && ns.evictedUntilMS != 0 {
			answer, err = m.findEvicted(b, ns, &asked)
		}
		if called, ok := answer.(*internalv1.CallAnswer); ok {
			if called, err = callAgain(s, c.GetCall(), called); err != nil {
				return nil, err
			}
			return called, m.changed(b, ns, before, c.GetHistorySeconds())
		}
		if answer != nil || err != nil {
			return answer, err
		}
	}

	if c.GetOnlyKept() {
		return nil, errNotKept
	}
	response, err := apply(s, req)
	m.meter.Rows += s.writable.looks
	if err != nil {
		return nil, err
	}
	if err := s.commitTTLs(); err != nil {
		return nil, err
	}
	if err := m.changed(b, ns, before, c.GetHistorySeconds()); err != nil {
		return nil, err
	}

	if req.GetRequestId() != "" && !s.forgets {
		kept := proto.Message(response)
		if s.kept != nil {
			kept = s.kept
		}
		m.keptBytes = m.requests.keep(id, &asked, ns.state.Revision, kept)
	}
	ns.writtenBytes += uint64(m.writtenBytes())
	return response, nil
}

// errNotKept rejects a command that has only_kept set if no response is stored for its request ID. The gateway sets that field if
// a request may not run, but may be the retry of a request that has already run. Clients do not see this error. The gateway
// instead returns the reason why the request may not run.
var errNotKept = &mvcc.InvalidError{Field: "request_id", Message: "does not belong to an applied request"}

// changed does the bookkeeping that follows a change to a namespace's counters. It updates the list of namespaces to back up,
// the namespace's rows in TableAges and its storage usage. The last argument is the history retention that applies from now
// on.
func (m *Machine) changed(b Batch, ns *namespace, before mvcc.State, historySeconds uint64) error {
	m.namespaces.touch(ns)
	if err := listChanged(b, ns, m.shard.GetMark()); err != nil {
		return err
	}
	if ns.state.Revision != before.Revision {
		if err := m.noteAge(b, ns, before.Revision, historySeconds); err != nil {
			return err
		}
		if err := m.countHistory(b, ns, before.Revision); err != nil {
			return err
		}
	}
	return m.account(b, ns, before.LiveBytes)
}

// owned returns the counters of a command's namespace if this shard serves the namespace. It returns a *WrongEpochError if the
// command was routed with outdated information.
func (m *Machine) owned(b Batch, id tenancy.NamespaceID, epoch uint64) (*namespace, error) {
	if id == shardRows && !m.predatesFairAnswers() {
		return nil, &mvcc.InvalidError{Field: "namespace_id", Message: "must be set"}
	}
	ns, err := m.namespaces.get(b, id)
	switch {
	case err != nil:
		return nil, err
	case !ns.here(), epoch < ns.epoch:
		return nil, &WrongEpochError{Epoch: ns.epoch}
	case ns.epoch == 0 && epoch > 1 && !m.predatesMoves(): // the namespace has moved, but this shard has not received it
		return nil, &WrongEpochError{}
	case epoch == ns.epoch:
		ns.commands++
		ns.commandBytes += len(m.encoded)
	default:
		// Store the new epoch even if the command is rejected, or a restarted replica would treat older commands
		// differently (R4).
		m.namespaces.touch(ns)
	}
	if err := m.noteRouted(b, ns, epoch); err != nil {
		return nil, err
	}
	ns.epoch = epoch // a newer epoch is safe, because the catalog assigns a namespace to only one shard at a time
	if err := m.wakeForClients(b, ns); err != nil || len(ns.invalidation) == 0 {
		return ns, err
	}
	return ns, m.finishInvalidation(b, ns)
}

func putKey(s *scope, req *flotillav1.PutRequest) (*flotillav1.PutResponse, error) {
	return mvcc.Put(s.keySpace(), &s.ns.state, s, req)
}

func deleteKeys(s *scope, req *flotillav1.DeleteRequest) (*flotillav1.DeleteResponse, error) {
	return mvcc.Delete(s.keySpace(), &s.ns.state, s, req)
}

func runTxn(s *scope, req *flotillav1.TxnRequest) (*flotillav1.TxnResponse, error) {
	s.restoreExpiries(s.m.command.GetExpiries()...)
	tx := s.begin()
	response, err := tx.kv.Run(req)
	if err != nil {
		return nil, err
	}
	s.forgets = tx.onlyDenied()
	return response, tx.commit()
}

func quotaOf(c *internalv1.Command) mvcc.Quota {
	return mvcc.Quota{KeysMax: c.GetKeysMax(), StoredBytesMax: c.GetStoredBytesMax()}
}

// Quota implements mvcc.Hooks. The machine's own work, such as lease expiry, has no quota.
func (s *scope) Quota() mvcc.Quota { return s.quota }

// CheckFence implements mvcc.Hooks.
func (s *scope) CheckFence(f *flotillav1.Fence) error {
	return procedures.CheckFence(f, func(id byte) procedure.Reader { return procedureRows{s.batch, s.id, id} })
}

// CheckLease implements mvcc.Hooks. It returns an error if the caller may not attach a key to the lease (see checkAttach).
func (s *scope) CheckLease(id int64) error { return s.checkAttach(leaseName{s.id, id}) }
