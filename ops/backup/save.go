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
	// chainMax is how many backups go on with each other, at most: a restore reads all of them.
	chainMax = 100
	// momentsMax bounds the moments of a manifest.
	momentsMax = 5000
)

// Save backs a namespace up while it is used. If it goes on with an earlier backup, it leaves out the history that this has, as
// long as the cluster has all that came since; nil is none. It goes on with none that cannot be restored, and has all then. What there is of
// one that fails is removed.
func (c *Carrier) Save(ctx context.Context, tenant, namespace string, earlier *Found) (made *Found, err error) {
	if earlier != nil && !c.Keys.sameAs(earlier.Manifest) {
		earlier = nil
	}
	if earlier, err = c.usable(ctx, earlier, allOf(tenant, namespace)); err != nil {
		return nil, err
	}
	begun, err := goOn(ctx, c, c.Cluster.BeginBackup, &adminv1.BeginBackupRequest{Tenant: tenant, Namespace: namespace, RequestId: rand.Text()})
	if err != nil {
		return nil, err
	}
	end := func(ctx context.Context) error {
		_, err := goOn(ctx, c, c.Cluster.EndBackup, &adminv1.EndBackupRequest{Backup: begun.GetBackup()})
		return err
	}
	w, err := Create(ctx, c.Place, c.Keys, tenant, namespace, time.Now())
	if err == nil {
		made, err = c.copy(ctx, begun.GetBackup(), w, earlier)
	}
	if err == nil {
		if err := end(ctx); err != nil && c.Trouble != nil { // the backup is whole, and the cluster ends it in a minute
			c.Trouble(err)
		}
		return made, nil
	}
	// The namespace is free again, and half a backup is of no use. If this fails too, the cluster ends it in a minute.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	_ = end(ctx)
	if w != nil {
		err = errors.Join(err, w.Discard(ctx))
	}
	return nil, err
}

// Latest is the newest backup of a namespace that another one can go on with; nil if there is none.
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

// copy writes down what the cluster has.
func (c *Carrier) copy(ctx context.Context, id string, w *Writer, earlier *Found) (*Found, error) {
	var end End
	bytes, isLarge := 0, false
	defer func() {
		if isLarge {
			<-c.large
		}
	}()
	err := c.read(ctx, id, earlier, func(part *adminv1.ReadBackupResponse) error {
		if bytes += len(part.GetHistory()) + len(part.GetRows()); bytes > largeBytes && !isLarge && c.large != nil {
			select { // the cluster keeps the backup meanwhile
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
	made, err := w.Finish(ctx, end)
	return &Found{Folder: w.Folder(), Manifest: made}, err
}

// read reads a backup that has begun, part by part, and what is known at the end.
func (c *Carrier) read(ctx context.Context, id string, earlier *Found, take func(*adminv1.ReadBackupResponse) error, end *End) error {
	req := &adminv1.ReadBackupRequest{Backup: id}
	if earlier != nil {
		req.Since = earlier.State
	}
	for {
		part, err := goOn(ctx, c, c.Cluster.ReadBackup, req)
		if err != nil {
			return err
		}
		if err := attend(ctx, c.keepBackup(id, part), func() error { return take(part) }); err != nil {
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

// take adds what a part tells besides rows, and says whether that is all.
func (e *End) take(part *adminv1.ReadBackupResponse) (last bool) {
	for _, m := range part.GetMoments() {
		e.Moments = append(e.Moments, Moment{TimeMS: m.GetTime().AsTime().UnixMilli(), Revision: m.GetRevision()})
	}
	if len(part.GetState()) == 0 {
		return false
	}
	e.Time, e.Revision, e.Keys = part.GetTime().AsTime(), part.GetRevision(), part.GetKeys()
	e.State, e.Source, e.Moments = part.GetState(), part.GetSource(), thinned(e.Moments)
	return true
}

// thinned sorts moments, and leaves out every other one until there are not too many.
func thinned(list []Moment) []Moment {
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
