package diagnosis

import (
	"slices"
	"strings"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

const (
	// firstBackupTime is how long a node has to find or take the first backup, before it is reported that there is none.
	firstBackupTime = 15 * time.Second
	// backupStallTime is how long a late backup can make no progress before it is reported.
	backupStallTime = 30 * time.Second
)

func (c *cluster) checkBackups() {
	const impact, next = "a restore would lose recent writes", "search the node's log for \"backup\", and run `flotilla backup list`"
	add := func(p *problem, match func(*internalv1.BackupHealth) bool) {
		c.addForNodes(p, func(n *node) bool { return n.Health.GetBackup().GetResponsible() && match(n.Health.GetBackup()) })
	}
	add(&problem{
		Kind: "backup_location_lost", Severity: Warning, Summary: "the backup directory on %s no longer has the cluster's backups", Impact: "no backups are taken",
		NextStep: "mount its file system, or run `flotilla backup create --all` on the directory to start over",
	}, (*internalv1.BackupHealth).GetLocationLost)
	add(&problem{Kind: "backup_failing", Severity: Warning, Summary: "the last backup on %s failed or is incomplete", Impact: impact, NextStep: next},
		func(b *internalv1.BackupHealth) bool { return b.GetFailing() && !b.GetLocationLost() })
	add(&problem{
		Kind: "backup_missing", Severity: Warning, Summary: "no backup has completed on %s yet", Impact: "there may be nothing to restore",
		NextStep: "wait if the cluster is large, and otherwise check that the backup location responds",
	}, func(b *internalv1.BackupHealth) bool {
		return !b.GetFailing() && b.GetWaitingMs() > firstBackupTime.Milliseconds()
	})
	add(&problem{Kind: "backup_overdue", Severity: Warning, Summary: "a backup is overdue on %s", Impact: impact, NextStep: next},
		func(b *internalv1.BackupHealth) bool {
			late := b.GetAgeMs() - BackupIntervalsMax*b.GetIntervalMs()
			return !b.GetFailing() && (late > BackupGrace.Milliseconds() || late > 0 && b.GetStalledMs() > backupStallTime.Milliseconds())
		})
	add(&problem{
		Kind: "backup_prune_failing", Severity: Warning, Summary: "pruning old backups failed on %s", Impact: "the backup location keeps growing",
		NextStep: "search the node's log for \"pruning\"",
	}, (*internalv1.BackupHealth).GetPruneFailing)
	c.checkBackupSecrets()
	c.checkBackupFlags()
}

// checkBackupSecrets also covers backups that are not automatic.
func (c *cluster) checkBackupSecrets() {
	var lost []string
	if c.Directory.GetCluster().GetBackupLacksPairKey() {
		lost = append(lost, "AWS access keys")
	}
	if c.Directory.GetCluster().GetBackupLacksSecretsKey() {
		lost = append(lost, "the secrets of push targets and single sign-on")
	}
	if len(lost) > 0 {
		c.add(&problem{
			Kind: "backup_lacks_secrets", Severity: Warning, Summary: "the last cluster backup cannot restore " + strings.Join(lost, ", or "),
			Impact: "they must be replaced after a restore in a new cluster", NextStep: "set --root-key-file on every node, or encrypt the backups",
		})
	}
}

func (c *cluster) checkBackupFlags() {
	if slices.ContainsFunc(c.nodes, func(n *node) bool { return n.Health.GetBackup().GetEncrypted() }) {
		c.addForNodes(&problem{
			Kind: "backup_key_not_configured", Severity: Warning, Summary: "backups are encrypted, but no public key is configured on %s",
			Impact:   "such a node uses the last key that the cluster recorded, and takes no backups if there is none",
			NextStep: "set --backup-encrypt-to on every node that hosts replicas",
		}, func(n *node) bool { return n.Health.GetBackup().GetLacksKeys() })
	}
	if slices.ContainsFunc(c.nodes, (*node).backsUp) {
		c.addForNodes(&problem{
			Kind: "backup_not_configured", Severity: Warning, Summary: "backups are not configured on %s",
			Impact: "backups stop while such a node leads the system shard", NextStep: "set --backup-to on every node that hosts replicas",
		}, func(n *node) bool { return n.record.GetHosts() && n.isSound() && !n.Partial && !n.backsUp() })
	}
}

func (n *node) backsUp() bool { return n.Health.GetBackup() != nil }

func (c *cluster) backupText() string {
	for _, n := range c.nodes {
		if b := n.Health.GetBackup(); b.GetResponsible() && b.GetAgeMs() >= 0 {
			return "last completed " + duration(time.Duration(b.GetAgeMs())*time.Millisecond) + " ago"
		}
	}
	if slices.ContainsFunc(c.nodes, func(n *node) bool { return n.backsUp() || n.Partial }) {
		return "no complete backup is known"
	}
	return "not automatic (see --backup-to)"
}
