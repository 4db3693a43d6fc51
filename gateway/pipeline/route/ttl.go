package route

import (
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// SupportsTTLs reports whether the cluster's feature level allows a TTL in a write.
func (e *Executor) SupportsTTLs() bool { return e.router.cfg.Level() >= machine.LevelKeyTTLs }

// moveTTLKeys moves each ttl_key of a request to its key field, which is the only one that later steps read. A
// misused ttl_key stays, and fails validation.
func moveTTLKeys(op *procedure.Op, req Request) {
	for _, part := range machine.Parts(op, req) {
		switch write := part.(type) {
		case *flotillav1.PutRequest:
			if write.GetTtl() != nil && len(write.GetKey()) == 0 {
				write.Key, write.TtlKey = write.GetTtlKey(), nil
			}
		case *flotillav1.AddRequest:
			if write.GetTtl() != nil && len(write.GetKey()) == 0 {
				write.Key, write.TtlKey = write.GetTtlKey(), nil
			}
		}
	}
}

// admitTTLs validates and authorizes the TTLs in a write, and adds their feature level and quota to the command.
func (a *admitted) admitTTLs(level uint32) error {
	if a.command == nil {
		return nil
	}
	found := false
	for op, part := range machine.Parts(a.op, a.request) {
		if level >= machine.LevelKeyLeases && op.TouchesLease(part) { // a key's lease counts toward the quota once something else is attached
			a.command.LeasesMax = uint64(a.limits.LeasesMax)
		}
		if write, ok := part.(interface{ GetTtlKey() []byte }); ok && len(write.GetTtlKey()) > 0 {
			return &mvcc.InvalidError{Field: "ttl_key", Message: "cannot be combined with key"}
		}
		if machine.TTLOf(part) == nil {
			continue
		}
		if err := machine.CheckTTL(part); err != nil {
			return err
		}
		found = true
	}
	if !found {
		return nil
	}
	a.command.Level = max(a.command.GetLevel(), machine.LevelKeyTTLs)
	a.command.LeasesMax = uint64(a.limits.LeasesMax)
	if level >= machine.LevelKeyLeases {
		a.command.Level = max(a.command.GetLevel(), machine.LevelKeyLeases)
		return nil
	}
	return a.principal.Check(tenancy.ActionLease, a.namespace, tenancy.AllKeys())
}
