package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/data/buckets"
)

// bucket is a Place in object storage. All supported stores write objects atomically, and make them visible to
// all readers at once.
type bucket struct {
	address Address
	objects buckets.Objects
	retryPolicy
	// reached is set once the store has responded. Network errors are retried only after that.
	reached atomic.Bool
}

// retryPolicy covers longer outages. Within each attempt, the store's client library does its own retries.
type retryPolicy struct {
	// tries is the maximum number of attempts.
	tries int
	// pause is the first backoff. It doubles after each attempt.
	pause time.Duration
	// quiet is the timeout of an attempt, excluding transfer time.
	quiet time.Duration
}

const (
	// slowestBytes is the minimum transfer rate, in bytes per second.
	slowestBytes = 64 << 10
	// atOnce is the concurrency limit for reading or removing files.
	atOnce = 8
	// claimPrefix starts the name of the file that reserves a folder.
	claimPrefix = "claim-"
)

var errTimeout = errors.New("the request timed out")

// try retries a file operation until it succeeds, fails permanently or runs out of attempts. do may call take
// to extend its timeout for a transfer of that size.
func (b *bucket) try(ctx context.Context, doing, file string, do func(ctx context.Context, take func(bytes int)) error) error {
	for tried, pause := 1, b.pause; ; tried, pause = tried+1, 2*pause {
		attempt, cancel := context.WithCancelCause(ctx)
		timer := time.AfterFunc(b.quiet, func() { cancel(errTimeout) })
		err := do(attempt, func(bytes int) { timer.Reset(b.quiet + time.Duration(bytes)*time.Second/slowestBytes) })
		timer.Stop()
		if err != nil && context.Cause(attempt) != nil {
			err = context.Cause(attempt)
		}
		cancel(nil)
		if err == nil || failureOf(err).Status != 0 {
			b.reached.Store(true)
		}
		if err == nil || ctx.Err() != nil {
			return err
		}
		if tried == b.tries || !b.isTransient(err) {
			return &StoreError{Address: b.address, Doing: doing, File: file, Err: err}
		}
		if !pacing.Sleep(ctx, pause) {
			return context.Cause(ctx)
		}
	}
}

// isTransient reports whether an error is worth retrying.
func (b *bucket) isTransient(err error) bool {
	if a := failureOf(err); a.Status != 0 {
		return a.Status >= http.StatusInternalServerError && a.Status != http.StatusNotImplemented ||
			a.Status == http.StatusTooManyRequests || a.Status == http.StatusRequestTimeout || a.Code == "RequestTimeout"
	}
	if errors.Is(err, errTimeout) {
		return true
	}
	return b.reached.Load() && failureOf(err).Interrupted // a store that never responded may not exist
}

// object returns the object key of a file.
func (b *bucket) object(name string) string {
	return strings.TrimPrefix(b.address.bucket.Path+"/", "/") + name
}

// Claim implements Place.
func (b *bucket) Claim(ctx context.Context, folder string) (bool, error) {
	return b.claim(ctx, folder, b.Write)
}

// claim writes a file with a random name, and succeeds if the folder then has no other file. Clusters with the same schedule
// choose the same folder names, and not all stores have conditional writes. The file also shows prunes that a backup is running.
func (b *bucket) claim(ctx context.Context, folder string, write func(context.Context, string, []byte) error) (bool, error) {
	if files, err := b.files(ctx, folder+"/"); err != nil || len(files) > 0 {
		return false, err
	}
	name := folder + "/" + claimPrefix + rand.Text()
	if err := write(ctx, name, []byte("\n")); err != nil {
		return false, err
	}
	files, err := b.files(ctx, folder+"/")
	if err == nil && len(files) <= 1 {
		return true, nil
	}
	_ = b.removeObject(ctx, b.object(name)) // otherwise, it is pruned with the folder
	return false, err
}

// Write implements Place.
func (b *bucket) Write(ctx context.Context, name string, data []byte) error {
	return b.try(ctx, "write", name, func(ctx context.Context, take func(int)) error {
		take(len(data))
		return b.objects.Write(ctx, b.object(name), data)
	})
}

// Read implements Place.
func (b *bucket) Read(ctx context.Context, name string) (data []byte, err error) {
	err = b.try(ctx, "read", name, func(ctx context.Context, take func(int)) (err error) {
		data, err = b.objects.Read(ctx, b.object(name), take)
		return err
	})
	if isMissingObject(err) {
		return nil, fmt.Errorf("cannot find %s: %w", b.address.Folder(name), fs.ErrNotExist)
	}
	if failureOf(err).isArchived() { // not a StoreError, because the other files can still be read
		return nil, fmt.Errorf("cannot read %s: %w", b.address.Folder(name), ErrArchived)
	}
	return data, err
}

// isMissingObject reports whether the bucket exists but the file does not.
func isMissingObject(err error) bool {
	a := failureOf(err)
	return a.Status == http.StatusNotFound && !a.noBucket()
}

// Folders implements Place.
func (b *bucket) Folders(ctx context.Context) ([]string, error) {
	archived, err := b.scan(ctx)
	return slices.Sorted(maps.Keys(archived)), err
}

// scan lists the folders, and reports for each whether it has archived files. Some stores keep listing a folder after its files
// were deleted, such as MinIO with versioning, so a backup's folder counts only if a file is listed in it.
func (b *bucket) scan(ctx context.Context) (archived map[string]bool, err error) {
	var ours, unrelated []string
	err = b.pages(ctx, "", true, func(p buckets.Page) {
		for _, folder := range p.Folders {
			if folder = path.Base(folder); mayBeBackup(folder) {
				ours = append(ours, folder)
			} else {
				unrelated = append(unrelated, folder)
			}
		}
	})
	if err != nil {
		return nil, err
	}
	archived = make(map[string]bool)
	for _, folder := range unrelated {
		archived[folder] = false
	}
	for _, prefix := range coveringPrefixes(ours, unrelated) {
		err := b.pages(ctx, prefix, false, func(p buckets.Page) {
			for _, f := range p.Files {
				if folder, file, _ := strings.Cut(b.fileOf(f.Name), "/"); file != "" {
					archived[folder] = archived[folder] || f.Archived
				}
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return archived, nil
}

// coveringPrefixes returns the shortest prefixes that match all wanted folders and none of the others. Listing by these takes
// few requests, and skips unrelated folders, which can be of any size.
func coveringPrefixes(wanted, others []string) (prefixes []string) {
	slices.Sort(wanted)
	for _, folder := range wanted {
		if folder += "/"; len(prefixes) > 0 && strings.HasPrefix(folder, prefixes[len(prefixes)-1]) {
			continue
		}
		n := 0
		for _, other := range others {
			for n < len(folder) && (strings.HasPrefix(other, folder[:n]) || !utf8.RuneStart(folder[n])) {
				n++
			}
		}
		prefixes = append(prefixes, folder[:n])
	}
	return prefixes
}

// pages lists a folder, and calls visit for each page.
func (b *bucket) pages(ctx context.Context, folder string, folders bool, visit func(buckets.Page)) error {
	for from := []byte(nil); ; {
		var p buckets.Page
		err := b.try(ctx, "list", folder, func(ctx context.Context, _ func(int)) (err error) {
			p, err = b.objects.List(ctx, b.object(folder), folders, from)
			return err
		})
		if err != nil {
			return err
		}
		visit(p)
		if from = p.Next; len(from) == 0 {
			return nil
		}
	}
}

// files lists the files whose names start with prefix.
func (b *bucket) files(ctx context.Context, prefix string) (files []buckets.File, err error) {
	err = b.pages(ctx, prefix, false, func(p buckets.Page) { files = append(files, p.Files...) })
	return files, err
}

// newestFile returns the last file written to a folder, or the zero File if the folder is empty.
func (b *bucket) newestFile(ctx context.Context, folder string) (buckets.File, error) {
	files, err := b.files(ctx, folder+"/")
	if len(files) == 0 {
		return buckets.File{}, err
	}
	// A failed claim can arrive after the backup is complete.
	if data := slices.DeleteFunc(slices.Clone(files), isClaim); len(data) > 0 {
		files = data
	}
	return slices.MaxFunc(files, func(x, y buckets.File) int { return x.Written.Compare(y.Written) }), err
}

func isClaim(f buckets.File) bool { return strings.HasPrefix(path.Base(f.Name), claimPrefix) }

func (b *bucket) writeTimes(ctx context.Context, folder string) (times []time.Time, err error) {
	files, err := b.files(ctx, folder+"/")
	for _, f := range files {
		times = append(times, f.Written)
	}
	return times, err
}

// Written implements Place.
func (b *bucket) Written(ctx context.Context, folder string) (time.Time, error) {
	last, err := b.newestFile(ctx, folder)
	return last.Written, err
}

// Remove implements Place.
func (b *bucket) Remove(ctx context.Context, folder string) error {
	if err := b.removeObject(ctx, b.object(folder+"/"+manifestName)); err != nil {
		return err
	}
	files, err := b.files(ctx, folder+"/")
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(atOnce)
	for _, f := range files {
		group.Go(func() error { return b.removeObject(ctx, f.Name) })
	}
	return group.Wait()
}

// removeObject removes an object if it exists.
func (b *bucket) removeObject(ctx context.Context, object string) error {
	err := b.try(ctx, "delete", strings.TrimPrefix(object, b.object("")), func(ctx context.Context, _ func(int)) error { return b.objects.Remove(ctx, object) })
	if isMissingObject(err) {
		return nil
	}
	return err
}
