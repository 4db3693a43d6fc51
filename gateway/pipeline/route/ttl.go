package route

import (
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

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

// admitTTLs validates the TTLs in a write, and adds their feature level and quota to the command.
func (a *admitted) admitTTLs() error {
	if a.command == nil {
		return nil
	}
	found := false
	for op, part := range machine.Parts(a.op, a.request) {
		if op.TouchesLease(part) { // a key's lease counts toward the quota once something else is attached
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
	if found {
		a.command.Level, a.command.LeasesMax = max(a.command.GetLevel(), machine.LevelServing), uint64(a.limits.LeasesMax)
	}
	return nil
}
