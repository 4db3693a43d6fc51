package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// A node's flags and mounts can be wrong, so a Runner compares them with what the cluster knows about the location.
//
// A1: once automatic backups in a location are encrypted, no later backup is written there unencrypted.
//
// A2: a Runner writes only to a directory that has one of the cluster's recent backups, or a later one. Any other directory with
// that path is probably the empty mount point of a share.

// A Catalog stores what the nodes know about their backup locations.
type Catalog interface {
	BackupLocation(ctx context.Context, address string) (*internalv1.BackupLocationRecord, error)
	ChangeBackupLocation(ctx context.Context, address string, edit func(*internalv1.BackupLocationRecord)) (stored bool, err error)
}

const (
	// recentMax is the number of folders that identify a directory. Deleting only the newest backup then stops nothing.
	recentMax = 3
	// catalogTimeout limits a read or write of the location's record.
	catalogTimeout = 10 * time.Second
)

var (
	errLocationLost = errors.New("it no longer has this cluster's recent backups, so its file system is probably not mounted: " +
		"mount it, or run `flotilla backup create --all` on the directory to start over")
	errUnencrypted = errors.New("the automatic backups in this location are encrypted, but this node has no public key: " +
		"set --backup-encrypt-to, or use another location")
)

// record returns what the cluster knows about the location, including this node's changes that are not stored yet.
func (r *Runner) record(ctx context.Context) (record *internalv1.BackupLocationRecord, err error) {
	if r.policy.Catalog != nil {
		ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
		defer cancel()
		if record, err = r.policy.Catalog.BackupLocation(ctx, r.policy.Address); err != nil {
			return nil, err
		}
	}
	if record == nil {
		record = &internalv1.BackupLocationRecord{}
	}
	r.applyUnstored(record)
	return record, nil
}

func (r *Runner) applyUnstored(record *internalv1.BackupLocationRecord) {
	if keys := r.unstored.GetEncryptTo(); len(keys) > 0 {
		record.EncryptTo = keys
	}
	if recent := r.unstored.GetRecent(); len(recent) > 0 {
		record.Recent = recent
	}
}

// store writes this node's changes to the catalog. They stay in memory while that is unavailable, or its feature level is too low.
func (r *Runner) store(ctx context.Context) {
	if r.policy.Catalog == nil || proto.Size(r.unstored) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()
	if stored, err := r.policy.Catalog.ChangeBackupLocation(ctx, r.policy.Address, r.applyUnstored); stored {
		r.unstored.Reset()
	} else if err != nil {
		r.log.Debug("recording the backup location failed, will retry", "err", err)
	}
}

// remember adds a cluster set to the recent ones.
func (r *Runner) remember(ctx context.Context, recent []string, folder string) {
	if _, isDir := r.copier.Place.(Dir); isDir && !slices.Contains(recent, folder) {
		r.unstored.Recent = append(recent[max(len(recent)+1-recentMax, 0):], folder)
		r.store(ctx)
	}
}

// checkLocation returns the recent backups that the location still has. It fails if a directory must not be used (A2).
func (r *Runner) checkLocation(ctx context.Context, record *internalv1.BackupLocationRecord) (recent []string, err error) {
	dir, isDir := r.copier.Place.(Dir)
	if !isDir || len(record.GetRecent()) == 0 {
		return nil, nil
	}
	newest := ""
	for _, folder := range record.GetRecent() {
		if _, err := dir.Read(ctx, folder+"/"+manifestName); err == nil {
			recent = append(recent, folder)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		} else if !inFuture(timeOf(folder), r.now()) {
			newest = max(newest, folder)
		}
	}
	lost := len(recent) == 0
	if lost {
		last, err := r.copier.lastOfCluster(ctx)
		if err != nil {
			return nil, err
		}
		lost = last == nil || last.Folder < newest
	}
	if r.lost.Store(lost); lost {
		return nil, fmt.Errorf("%s: %w", string(dir), errLocationLost)
	}
	return recent, nil
}

// nextCopier returns a Copier for one backup, and the recent backups in the location.
func (r *Runner) nextCopier(ctx context.Context) (_ *Copier, recent []string, err error) {
	record, err := r.record(ctx)
	if err != nil {
		return nil, nil, err
	}
	c := *r.copier
	dir, isDir := c.Place.(Dir)
	pinned := pinnedDir{Dir: dir}
	if isDir { // before the check, so that no unmount goes unnoticed
		pinned.root, _ = os.Stat(string(dir))
	}
	if recent, err = r.checkLocation(ctx, record); err != nil {
		return nil, nil, err
	}
	if c.Keys, err = r.keys(ctx, record); err != nil || !isDir {
		return &c, recent, err
	}
	if pinned.root == nil {
		if err = fsync.MkdirAll(string(dir)); err == nil {
			pinned.root, err = os.Stat(string(dir))
		}
		if err != nil {
			return nil, nil, fmt.Errorf("create the backup directory: %w", withAdvice(err))
		}
	}
	c.Place = pinned
	return &c, recent, nil
}

// keys returns the node's own public keys, or else those of the other nodes (A1). Keys are never taken from the location, because
// whoever can write to it could then read the master keys.
func (r *Runner) keys(ctx context.Context, record *internalv1.BackupLocationRecord) (keys Keys, err error) {
	if keys = r.copier.Keys; len(keys.To) > 0 {
		return keys, nil
	}
	if shared := record.GetEncryptTo(); len(shared) > 0 {
		r.encrypted.Store(true)
		keys.To, err = parseRecipients([]byte(strings.Join(shared, "\n")))
		return keys, err
	}
	encrypted, err := r.copier.lastAutomaticIsEncrypted(ctx)
	if r.encrypted.Store(encrypted); encrypted {
		return keys, errUnencrypted
	}
	return keys, err
}

// NeedsPublicKey reports whether a manual backup would be unencrypted beside encrypted automatic backups (A1).
func (c *Copier) NeedsPublicKey(ctx context.Context) (bool, error) {
	if len(c.Keys.To) > 0 {
		return false, nil
	}
	return c.lastAutomaticIsEncrypted(ctx)
}

// lastAutomaticIsEncrypted reports whether the cluster's last automatic backup is encrypted. Older versions did not mark theirs. A
// single encrypted backup after an unencrypted one then counts as manual.
func (c *Copier) lastAutomaticIsEncrypted(ctx context.Context) (encrypted bool, err error) {
	folders, err := foldersByName(ctx, c.Place)
	if err != nil || len(folders[clusterName]) == 0 {
		return false, err
	}
	cluster, err := c.clusterID(ctx)
	if err != nil {
		return false, err
	}
	for _, folder := range slices.Backward(folders[clusterName]) {
		m, err := Open(ctx, c.Place, folder)
		if isFatal(ctx, err) {
			return false, err
		}
		if err != nil || m.Cluster() != cluster || inFuture(m.Time, c.now()) || m.Automatic != nil && !*m.Automatic {
			continue
		}
		if m.Automatic != nil || len(m.EncryptedTo) == 0 || encrypted {
			return len(m.EncryptedTo) > 0, nil
		}
		encrypted = true
	}
	return encrypted, nil
}

// pinnedDir is a directory that rejects writes once its path leads elsewhere, as it does after an unmount (A2).
type pinnedDir struct {
	Dir
	root fs.FileInfo
}

// Claim implements Place.
func (d pinnedDir) Claim(ctx context.Context, folder string) (bool, error) {
	if err := d.checkRoot(); err != nil {
		return false, err
	}
	return d.Dir.Claim(ctx, folder)
}

// Write implements Place.
func (d pinnedDir) Write(ctx context.Context, name string, data []byte) error {
	if err := d.checkRoot(); err != nil {
		return err
	}
	return d.Dir.Write(ctx, name, data)
}

func (d pinnedDir) checkRoot() error {
	if now, err := os.Stat(string(d.Dir)); err != nil || !os.SameFile(d.root, now) {
		return errors.Join(fmt.Errorf("%s was unmounted or replaced during the backup", string(d.Dir)), err)
	}
	return nil
}
