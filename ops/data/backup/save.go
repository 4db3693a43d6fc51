package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

const (
	// chainMax limits the length of an incremental chain, because a restore reads all of it.
	chainMax = 100
	// momentsMax limits the Moments in a manifest.
	momentsMax = 5000
	// cleanupTime limits each step of the cleanup after a failed backup.
	cleanupTime = 5 * time.Second
)

// Save backs up a live namespace. The backup is incremental if earlier is the namespace's last backup, is intact, and the
// cluster still has all history since then. Otherwise it is a full backup. A failed backup is removed.
func (c *Copier) Save(ctx context.Context, tenant, namespace string, earlier *Found) (made *Found, err error) {
	if earlier != nil && !c.Keys.sameAs(earlier.Manifest) {
		earlier = nil
	}
	if earlier, err = c.usable(ctx, earlier, fullBackupOf(tenant, namespace)); err != nil {
		return nil, err
	}
	var w *Writer
	defer func() {
		if err != nil && w != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTime)
			defer cancel()
			if failed := w.Discard(ctx); failed != nil {
				err = errors.Join(err, failed)
			}
		}
	}()
	if earlier != nil && !c.forSet { // this lists the location, which can take longer than the cluster keeps an idle backup
		if w, err = Create(ctx, c.Place, c.Keys, tenant, namespace, c.now()); err != nil {
			return nil, err
		}
		if earlier, err = c.confirmBase(ctx, w, earlier); err != nil {
			return nil, err
		}
	}
	begun, err := retry(ctx, c, c.Cluster.BeginBackup, &adminv1.BeginBackupRequest{Tenant: tenant, Namespace: namespace, RequestId: rand.Text()})
	if err != nil {
		return nil, err
	}
	end := func(ctx context.Context) error {
		_, err := retry(ctx, c, c.Cluster.EndBackup, &adminv1.EndBackupRequest{Backup: begun.GetBackup()})
		return err
	}
	if w == nil {
		w, err = Create(ctx, c.Place, c.Keys, tenant, namespace, c.now())
	}
	if err == nil {
		made, err = c.copy(ctx, begun.GetBackup(), w, earlier)
	}
	if err == nil {
		if err := end(ctx); err != nil && c.Trouble != nil { // the backup is complete, and expires on the cluster in a minute
			c.Trouble(err)
		}
		return made, nil
	}
	// Release the namespace. If that fails, the cluster does it in a minute.
	releasing, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTime)
	defer cancel()
	_ = end(releasing)
	return nil, err
}

// confirmBase returns a base that was chosen before w was created, or nil if it has been superseded (P1).
func (c *Copier) confirmBase(ctx context.Context, w *Writer, base *Found) (*Found, error) {
	earlier, err := c.backupsBefore(ctx, w, base.Cluster())
	if err != nil {
		return nil, err
	}
	return earlier.unlessSuperseded(ctx, base)
}

// Latest returns the newest backup of a namespace if it can serve as a base, and otherwise nil.
func Latest(ctx context.Context, place Place, list []Found, tenant, namespace string) (latest *Found) {
	for i := range list {
		if b := &list[i]; b.Err == nil && b.Tenant == tenant && b.Namespace == namespace && (latest == nil || b.Time.After(latest.Time)) {
			latest = b
		}
	}
	if latest == nil {
		return nil
	}
	chain, err := Chain(ctx, place, latest)
	if err != nil || len(chain) == chainMax {
		return nil
	}
	latest.chain = chain
	return latest
}

// copy reads a backup from the cluster and writes it to w.
func (c *Copier) copy(ctx context.Context, id string, w *Writer, earlier *Found) (*Found, error) {
	var end End
	bytes, isLarge := 0, false
	defer func() {
		if isLarge {
			<-c.large
		}
	}()
	err := c.read(ctx, id, earlier, func(part *adminv1.ReadBackupResponse) error {
		if bytes += len(part.GetHistory()) + len(part.GetRows()); bytes > largeBytes && !isLarge && c.large != nil {
			select { // read keeps the backup alive meanwhile
			case <-ctx.Done():
				return ctx.Err()
			case c.large <- struct{}{}:
				isLarge = true
			}
		}
		if part.GetGoesOn() {
			end.Base, end.Since = earlier.Folder, earlier.Revision
		}
		return w.Add(ctx, part.GetHistory(), part.GetRows())
	}, &end)
	if err != nil {
		return nil, err
	}
	w.manifest.ForSet, w.manifest.ForPackedSet = c.forSet, c.forPackedSet
	made, err := w.finishIfIntact(ctx, end)
	return &Found{Folder: w.Folder(), Manifest: made}, err
}

// read passes each part of a started backup to take, and fills in end.
func (c *Copier) read(ctx context.Context, id string, earlier *Found, take func(*adminv1.ReadBackupResponse) error, end *End) error {
	req := &adminv1.ReadBackupRequest{Backup: id}
	if earlier != nil {
		req.Since = earlier.State
	}
	for {
		part, err := retry(ctx, c, c.Cluster.ReadBackup, req)
		if err != nil {
			return err
		}
		if err := withKeepAlive(ctx, keepAliveInterval, c.keepBackup(id, part), func() error { return take(part) }); err != nil {
			return err
		}
		if err := c.pace(ctx, len(part.GetHistory())+len(part.GetRows())); err != nil {
			return err
		}
		if end.take(part) {
			return nil
		}
		req = &adminv1.ReadBackupRequest{Backup: id, From: part.GetTo()}
		c.progress(part.GetKeysDone(), part.GetKeys(), "keys")
	}
}

// take records a part's metadata, and reports whether it is the last part.
func (e *End) take(part *adminv1.ReadBackupResponse) (last bool) {
	for _, m := range part.GetMoments() {
		e.Moments = append(e.Moments, Moment{TimeMS: m.GetTime().AsTime().UnixMilli(), Revision: m.GetRevision()})
	}
	if len(part.GetState()) == 0 {
		return false
	}
	e.Time, e.Revision, e.Keys = part.GetTime().AsTime(), part.GetRevision(), part.GetKeys()
	e.State, e.Source, e.Moments = part.GetState(), part.GetSource(), downsample(e.Moments)
	return true
}

// downsample sorts the list, and drops every second entry until at most momentsMax remain.
func downsample(list []Moment) []Moment {
	slices.SortFunc(list, func(a, b Moment) int {
		return cmp.Or(cmp.Compare(a.TimeMS, b.TimeMS), cmp.Compare(a.Revision, b.Revision))
	})
	list = slices.Compact(list)
	for len(list) > momentsMax {
		kept := list[:0]
		for i := 1; i < len(list); i += 2 {
			kept = append(kept, list[i])
		}
		list = kept
	}
	return list
}
