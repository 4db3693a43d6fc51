package backup

import (
	"bytes"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/shards/procedures/trigger"
)

// notePushTargets sets PushTargets if rows contain a push target, and Triggers if they contain a trigger.
func (c *Copier) notePushTargets(rows []byte) {
	if c.PushTargets != nil && !c.PushTargets.Load() && hasPushTarget(rows) {
		c.PushTargets.Store(true)
	}
	if c.Triggers != nil && !c.Triggers.Load() && hasProcedureRow(rows, trigger.SetKey()) {
		c.Triggers.Store(true)
	}
}

func hasPushTarget(rows []byte) bool { return hasProcedureRow(rows, queue.PushTargetPrefix()) }

// hasProcedureRow ignores malformed rows, which the cluster rejects.
func hasProcedureRow(rows, prefix []byte) bool {
	var row internalv1.MovedRow
	for {
		encoded, n := protowire.ConsumeBytes(rows)
		if n < 0 {
			return false
		}
		rows = rows[n:]
		if !bytes.Contains(encoded, prefix) || proto.Unmarshal(encoded, &row) != nil { // most rows need no decoding
			continue
		}
		if row.GetTable() == uint32(machine.TableProcedures) && bytes.HasPrefix(row.GetKey(), prefix) && !row.GetRemoved() {
			return true
		}
	}
}

// warnOfPushTargets reports that push delivery will stop.
func (m *Move) warnOfPushTargets() error {
	if m.Warn == nil {
		return nil
	}
	return m.Warn(m.Tenant + "/" + m.Namespace + " has push targets. After the move, they deliver nothing until they are set again and resumed")
}
