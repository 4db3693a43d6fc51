package recovery

import (
	"context"
	"fmt"
	"strings"

	"github.com/flotillakv/flotilla/shards"
)

// haltObstacles reports the halted replicas from which a shard cannot continue.
func (r *Recovery) haltObstacles() (obstacles []string) {
	for _, s := range r.report.Shards {
		if s.HaltedAt != nil && s.Kept == r.report.NodeID {
			if err := r.checkQuarantine(shards.ShardID(s.Shard), s.HaltedAt); err != nil {
				obstacles = append(obstacles, err.Error())
			}
		}
	}
	return obstacles
}

// levelQuarantine is the feature level that introduced quarantines. The recovered data directory keeps its level, at which an older
// version may join.
const levelQuarantine = 11

// checkQuarantine returns nil if the recovery is allowed to quarantine the namespace whose log entry has halted a replica.
// Otherwise, it returns the reason why it is not.
func (r *Recovery) checkQuarantine(id shards.ShardID, at *shards.ApplyError) error {
	switch {
	case id == shards.SystemShard || at.Hash == 0 || r.level < levelQuarantine:
		return fmt.Errorf("shard %d: %w", id, at)
	case !r.cfg.Quarantine:
		return fmt.Errorf("shard %d: %w, or add --quarantine to recover everything else and quarantine that namespace", id, at)
	default:
		return nil
	}
}

// outliveShard makes the local replica the only member of its Raft group, by calling Host.Outlive. If the replica halts on a log
// entry, outliveShard quarantines that entry's namespace, if that is allowed, and tries again. Even a replica that was healthy so
// far may halt here, because Outlive commits and applies the uncommitted entries in its log.
func (r *Recovery) outliveShard(ctx context.Context, id shards.ShardID) error {
	for {
		err := r.host.Outlive(ctx, id)
		status, _ := r.host.ShardStatus(id)
		if status.HaltedAt == nil {
			return err
		}
		if err := r.checkQuarantine(id, status.HaltedAt); err != nil {
			return err
		}
		if err := r.host.QuarantineAlone(ctx, id); err != nil {
			return err
		}
	}
}

// quarantineNote returns the text for the recovery's audit log entry that lists the quarantined namespaces.
func (r *Recovery) quarantineNote() string {
	var note strings.Builder
	for _, s := range r.host.Replicas() {
		if s.Quarantined > 0 {
			fmt.Fprintf(&note, "; quarantined namespaces on shard %d: %d", s.Shard, s.Quarantined)
		}
	}
	return note.String()
}
