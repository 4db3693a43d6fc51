package backups

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// BackupLocation returns what the cluster has recorded about a location of its automatic backups, or nil.
func (c *Exporter) BackupLocation(ctx context.Context, address string) (*internalv1.BackupLocationRecord, error) {
	r, err := store.Read(ctx, c.store, store.BackupLocationKey(address), &internalv1.BackupLocationRecord{})
	if err != nil || !r.Exists() {
		return nil, err
	}
	return r.Message, nil
}

// ChangeBackupLocation edits or creates the record of a backup location. It returns false if the feature level is too low to
// store the record.
func (c *Exporter) ChangeBackupLocation(ctx context.Context, address string, edit func(*internalv1.BackupLocationRecord)) (stored bool, err error) {
	if !c.cluster.HasLevel(ctx, levelBackupRecords) {
		return false, nil
	}
	err = store.RetryConflicts(ctx, func() error {
		r, err := store.Read(ctx, c.store, store.BackupLocationKey(address), &internalv1.BackupLocationRecord{})
		if err != nil {
			return err
		}
		before := proto.CloneOf(r.Message)
		if edit(r.Message); r.Exists() && proto.Equal(before, r.Message) {
			return nil
		}
		return c.store.CommitOne(ctx, store.BackupLocationKey(address), r.Revision, r.Message)
	})
	return err == nil, err
}
