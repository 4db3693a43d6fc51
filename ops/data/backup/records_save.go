package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// savedRecords is a backup of a cluster's records that lacks only its last part.
type savedRecords struct {
	copier *Copier
	w      *Writer
	end    End
	// secrets is true if the backup includes the master keys and sessions.
	secrets bool
	omitted []Omission
}

// saveRecords writes the cluster's records. It returns nil if the cluster exports none, as one of version 0.5.0 does
// while it is held below feature level 11. The caller must call finish or discard.
func (s *saving) saveRecords(ctx context.Context, began time.Time) (*savedRecords, error) {
	c := s.copier
	base, err := s.recordsBase(ctx)
	if err != nil {
		return nil, err
	}
	r := &savedRecords{copier: c, secrets: s.isOwner && len(c.Keys.To) > 0} // F3
	req := &adminv1.ReadRecordsRequest{Sessions: r.secrets}
	if base != nil {
		req.Since = base.State
	}
	first, err := retry(ctx, c, c.Cluster.ReadRecords, req)
	if err == nil && len(first.GetMark()) == 0 {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	r.end = End{Time: began.UTC(), Source: s.cluster, State: first.GetMark()}
	if base != nil && first.GetIncremental() {
		r.end.Base = base.Folder
	}
	if r.w, err = Create(ctx, c.Place, c.Keys, recordsName, "", began); err != nil {
		return nil, err
	}
	if err := r.copy(ctx, first); err != nil {
		return nil, errors.Join(fmt.Errorf("back up the audit log and usage: %w", err), r.discard(ctx))
	}
	return r, nil
}

// recordsBase returns the base for the next backup of the records, or nil for a full backup.
func (s *saving) recordsBase(ctx context.Context) (*Found, error) {
	last, err := s.earlier.newest(ctx, recordsName)
	if err != nil || last == nil || !s.copier.Keys.sameAs(last.Manifest) || last.Base == "" && rowsBytes(partsOf([]*Found{last})) < smallBytes {
		return nil, err
	}
	return s.copier.usable(ctx, Latest(ctx, s.copier.Place, []Found{*last}, recordsName, ""), "taking a full backup of the audit log and usage")
}

// copy writes the first part and all later ones.
func (r *savedRecords) copy(ctx context.Context, part *adminv1.ReadRecordsResponse) (err error) {
	for done := uint64(0); ; {
		bytes := len(part.GetHistory()) + len(part.GetRows())
		if err := errors.Join(r.w.Add(ctx, part.GetHistory(), part.GetRows()), r.copier.pace(ctx, bytes)); err != nil {
			return err
		}
		if len(part.GetNextPageToken()) == 0 {
			break
		}
		if done += uint64(bytes); bytes > 0 {
			r.copier.progress(done, done, "bytes of the audit log and usage")
		}
		if part, err = retry(ctx, r.copier, r.copier.Cluster.ReadRecords, &adminv1.ReadRecordsRequest{PageToken: part.GetNextPageToken(), Sessions: r.secrets}); err != nil {
			return err
		}
	}
	if len(part.GetUnreachedShards()) > 0 {
		r.omitted = append(r.omitted, OmitsDeletedUsage)
	}
	return errors.Join(r.w.flush(ctx, &r.w.history), r.w.flush(ctx, &r.w.rows))
}

// finish adds the last part and the manifest, and names the folder in the manifest of the set. It runs after the tenants
// have been read, so that the state has all keys and tenant numbers that their backups use.
func (r *savedRecords) finish(ctx context.Context, set *Manifest) error {
	exported, err := retry(ctx, r.copier, r.copier.Cluster.ExportCluster, &adminv1.ExportClusterRequest{Secrets: r.secrets})
	if err != nil {
		return err
	}
	if err := r.w.Add(ctx, nil, protowire.AppendBytes(nil, exported.GetState())); err != nil {
		return err
	}
	if _, err := r.w.finishIfIntact(ctx, r.end); err != nil {
		return err
	}
	if !r.secrets && exported.GetHasAwsAccessKeys() {
		set.Omitted = append(set.Omitted, OmitsAWSAccessKeys)
	}
	if !r.secrets && exported.GetHasSecrets() {
		set.Omitted = append(set.Omitted, OmitsPushSecrets, OmitsSSOSecrets, OmitsSessions)
	}
	set.RootKey = exported.GetRootKeyId()
	set.Records, set.Omitted = r.w.Folder(), append(set.Omitted, r.omitted...)
	r.w = nil // it is complete, and the next backup may already use it as its base
	return nil
}

// discard removes the folder, unless it is complete. r can be nil.
func (r *savedRecords) discard(ctx context.Context) error {
	if r == nil || r.w == nil {
		return nil
	}
	return r.w.Discard(context.WithoutCancel(ctx))
}
