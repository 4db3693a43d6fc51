package backup

import (
	"context"
	"errors"
	"fmt"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/ops/data/buckets"
)

// S3 Object Lock prevents anyone from deleting a file before a given time.
//
// L1: every file that a backup depends on is locked at least as long as its manifest. The manifest's lock
// therefore shows how long the backup can be restored, and whether the locks of its bases must be extended.

// lockForMax limits the lock period, because a mistyped lock cannot be removed.
const lockForMax = 10 * 365 * 24 * time.Hour

// CheckLock returns an error if backups at an address cannot be locked for that long. 0 means no lock.
func CheckLock(a Address, lockFor time.Duration) error {
	switch {
	case lockFor == 0:
		return nil
	case lockFor < 0 || lockFor > lockForMax:
		return errors.New("backups can be locked for up to ten years")
	case !a.InBucket():
		return fmt.Errorf("%s is a directory, which cannot be locked: use an S3 bucket with Object Lock", a)
	case a.bucket.Scheme != buckets.SchemeS3:
		return fmt.Errorf("backups in %s:// cannot be locked: use an S3 bucket with Object Lock", a.bucket.Scheme)
	}
	return nil
}

// OpenLockedPlace is like OpenPlace, but locks each new backup for at least lockFor, unless that is 0. It fails
// if the location does not support locks.
func OpenLockedPlace(ctx context.Context, a Address, lockFor time.Duration) (Place, error) {
	if err := CheckLock(a, lockFor); err != nil {
		return nil, err
	}
	place, err := OpenPlace(ctx, a)
	b, isBucket := place.(*bucket)
	if err != nil || lockFor == 0 || !isBucket {
		return place, err
	}
	return lockBucket(ctx, b, lockFor, time.Now)
}

func lockBucket(ctx context.Context, b *bucket, lockFor time.Duration, now func() time.Time) (Place, error) {
	var can bool
	err := b.try(ctx, "read the Object Lock configuration of", "", func(ctx context.Context, _ func(int)) (err error) {
		can, err = b.objects.CanLock(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	if !can {
		return nil, fmt.Errorf("bucket %s does not have Object Lock: enable it, or use another bucket", b.address.bucket.Host)
	}
	return &lockedBucket{bucket: b, lockFor: lockFor, now: now}, nil
}

// lockedBucket is a bucket that locks every file that it writes.
type lockedBucket struct {
	*bucket
	lockFor time.Duration
	now     func() time.Time
	// begun maps each unfinished folder to the lock expiry of its first file.
	begun sync.Map
	// proven is set once a lock has been read back from the store.
	proven atomic.Bool
}

// until returns the expiry for a new lock. It rounds up by at most a tenth of the period or one day, so that
// the locks of a base need not be extended for every incremental backup.
func (b *lockedBucket) until() time.Time {
	step := min(max(b.lockFor/10, time.Second), 24*time.Hour).Truncate(time.Second)
	return b.now().Add(b.lockFor).Truncate(step).Add(step).UTC()
}

// Claim implements Place. The claim is locked too, because a bucket's policy may reject unlocked files.
func (b *lockedBucket) Claim(ctx context.Context, folder string) (bool, error) {
	return b.claim(ctx, folder, b.Write)
}

// Write implements Place.
func (b *lockedBucket) Write(ctx context.Context, name string, data []byte) error {
	folder, until := path.Dir(name), b.until()
	first, _ := b.begun.LoadOrStore(folder, until)
	if path.Base(name) == manifestName {
		defer b.begun.Delete(folder)
		m, err := decode(name, data)
		if err == nil {
			err = b.extendNeeded(ctx, m, until)
		}
		if err == nil && first != any(until) { // the expiry advanced during the backup
			err = b.extendFiles(ctx, folder, until)
		}
		if err != nil {
			return err
		}
	}
	err := b.try(ctx, "write", name, func(ctx context.Context, take func(int)) error {
		take(len(data))
		return b.objects.WriteLocked(ctx, b.object(name), data, until)
	})
	if err != nil || b.proven.Load() {
		return err
	}
	lock, err := b.lockOf(ctx, b.object(name))
	if err == nil && !holds(lock, until) {
		err = fmt.Errorf("cannot confirm the lock on %s: the store must support Object Lock, and the credentials must allow s3:GetObjectRetention",
			b.address.Folder(name))
	}
	b.proven.Store(err == nil)
	return err
}

func holds(lock buckets.Lock, until time.Time) bool { return lock.Strict && !lock.Until.Before(until) }

// extendNeeded extends the locks of the backups that m depends on (L1).
func (b *lockedBucket) extendNeeded(ctx context.Context, m *Manifest, until time.Time) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(atOnce)
	for _, folder := range m.needs() {
		group.Go(func() error {
			manifest := b.object(folder + "/" + manifestName)
			if lock, err := b.lockOf(ctx, manifest); err != nil || holds(lock, until) {
				return err
			}
			needed, err := Open(ctx, b, folder)
			if err == nil {
				err = b.extendNeeded(ctx, needed, until)
			}
			if err == nil {
				err = b.extendFiles(ctx, folder, until)
			}
			if err == nil {
				err = b.extend(ctx, manifest, until)
			}
			return err
		})
	}
	return group.Wait()
}

// needs returns the folders of the backup's base and members.
func (m *Manifest) needs() []string {
	if m.Base == "" {
		return m.contents()
	}
	return append([]string{m.Base}, m.contents()...)
}

// extendFiles extends the locks of all files in a folder except the manifest.
func (b *lockedBucket) extendFiles(ctx context.Context, folder string, until time.Time) error {
	files, err := b.files(ctx, folder+"/")
	if err != nil {
		return err
	}
	for _, f := range files {
		if path.Base(f.Name) == manifestName {
			continue
		}
		if err := b.extend(ctx, f.Name, until); err != nil {
			return err
		}
	}
	return nil
}

func (b *lockedBucket) extend(ctx context.Context, object string, until time.Time) error {
	lock, err := b.lockOf(ctx, object)
	if err != nil || holds(lock, until) {
		return err
	}
	if lock.Until.After(until) { // a lock in another mode cannot be shortened
		until = lock.Until
	}
	return b.try(ctx, "lock", b.fileOf(object), func(ctx context.Context, _ func(int)) error { return b.objects.Extend(ctx, object, until) })
}

// Remove implements Place. It skips a locked folder, such as a failed backup, which the store would only hide.
func (b *lockedBucket) Remove(ctx context.Context, folder string) error {
	b.begun.Delete(folder)
	if until, err := b.LockedUntil(ctx, folder); err != nil || until.After(b.now()) {
		return err
	}
	return b.bucket.Remove(ctx, folder)
}

// fileOf returns an object's name relative to the location.
func (b *bucket) fileOf(object string) string { return object[len(b.object("")):] }

func (b *bucket) lockOf(ctx context.Context, object string) (lock buckets.Lock, err error) {
	if b.address.bucket.Scheme != buckets.SchemeS3 {
		return lock, nil
	}
	err = b.try(ctx, "read the lock of", b.fileOf(object), func(ctx context.Context, _ func(int)) (err error) {
		lock, err = b.objects.LockOf(ctx, object)
		return err
	})
	return lock, err
}

// LockedUntil implements Place.
func (Dir) LockedUntil(context.Context, string) (time.Time, error) { return time.Time{}, nil }

// LockedUntil implements Place. It uses the lock of the manifest (L1), or else of the newest file.
func (b *bucket) LockedUntil(ctx context.Context, folder string) (until time.Time, err error) {
	lock, err := b.lockOf(ctx, b.object(folder+"/"+manifestName))
	if !isMissingObject(err) {
		return lock.Until, err
	}
	last, err := b.newestFile(ctx, folder)
	if err != nil || last.Name == "" {
		return until, err
	}
	lock, err = b.lockOf(ctx, last.Name)
	return lock.Until, err
}

// keepLocked marks locked backups as kept. Deleting them would succeed, but only hide them behind delete markers.
func keepLocked(ctx context.Context, place Place, plan []Fate, now time.Time) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(atOnce)
	for i := range plan {
		if b := &plan[i]; len(b.Keep) == 0 {
			group.Go(func() error {
				until, err := place.LockedUntil(ctx, b.Folder)
				if until.After(now) {
					b.Keep = []string{"locked until " + until.UTC().Format(time.RFC3339)}
				}
				return err
			})
		}
	}
	err := group.Wait()
	keepNeeded(plan) // L1 does not hold for a bucket's default retention
	return err
}
