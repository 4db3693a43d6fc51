package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/ops/buckets"
)

// bucket is a place in object storage. What is written there is seen whole or not at all: each of the stores shows an object
// once it has all of it, and then to everybody.
type bucket struct {
	address Address
	objects buckets.Objects
	patience
	// reached says that the store has answered, so that it is worth waiting for.
	reached atomic.Bool
}

// patience is how long a store is waited for. Its client library tries a few times within each of our tries, as the store's
// documentation asks; ours are for what takes longer.
type patience struct {
	// tries is how often something is tried.
	tries int
	// pause is what lies between the first two tries. The next ones are twice as long each.
	pause time.Duration
	// quiet is for how long a try may bring nothing.
	quiet time.Duration
}

const (
	// slowestBytes is what a store has to take or give in a second, besides.
	slowestBytes = 64 << 10
	// atOnce is how many files are read or removed at a time where there are many.
	atOnce = 8
)

var errQuiet = errors.New("the request timed out")

// try repeats an operation on a file until it succeeds, the store refuses it, or there were enough attempts. do may call take for
// the time that it needs to transfer bytes.
func (b *bucket) try(ctx context.Context, doing, file string, do func(ctx context.Context, take func(bytes int)) error) error {
	for tried, pause := 1, b.pause; ; tried, pause = tried+1, 2*pause {
		attempt, cancel := context.WithCancelCause(ctx)
		timer := time.AfterFunc(b.quiet, func() { cancel(errQuiet) })
		err := do(attempt, func(bytes int) { timer.Reset(b.quiet + time.Duration(bytes)*time.Second/slowestBytes) })
		timer.Stop()
		if err != nil && context.Cause(attempt) != nil {
			err = context.Cause(attempt)
		}
		cancel(nil)
		if err == nil || answerOf(err).Status != 0 {
			b.reached.Store(true)
		}
		if err == nil || ctx.Err() != nil {
			return err
		}
		if tried == b.tries || !b.passes(err) {
			return &StoreError{Address: b.address, Doing: doing, File: file, Err: err}
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pause):
		}
	}
}

// passes reports whether an error may be over in a moment.
func (b *bucket) passes(err error) bool {
	if a := answerOf(err); a.Status != 0 {
		return a.Status >= http.StatusInternalServerError && a.Status != http.StatusNotImplemented ||
			a.Status == http.StatusTooManyRequests || a.Status == http.StatusRequestTimeout || a.Code == "RequestTimeout"
	}
	if errors.Is(err, errQuiet) {
		return true
	}
	return b.reached.Load() && answerOf(err).Interrupted // else it may never have been there
}

// object is the whole name of a file.
func (b *bucket) object(name string) string {
	return strings.TrimPrefix(b.address.bucket.Path+"/", "/") + name
}

// Claim implements Place. A store has no folders to make, so another backup that begins at the same moment is seen once it has a file:
// the cluster lets nobody back a namespace up twice at a time.
func (b *bucket) Claim(ctx context.Context, folder string) (bool, error) {
	files := 0
	err := b.pages(ctx, folder+"/", false, func(p buckets.Page) { files += len(p.Files) })
	return files == 0, err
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
	if notThere(err) {
		return nil, fmt.Errorf("cannot find %s: %w", b.address.Folder(name), fs.ErrNotExist)
	}
	return data, err
}

// notThere reports whether the file does not exist, though the bucket does.
func notThere(err error) bool {
	a := answerOf(err)
	return a.Status == http.StatusNotFound && !a.noBucket()
}

// Folders implements Place.
func (b *bucket) Folders(ctx context.Context) (list []string, err error) {
	err = b.pages(ctx, "", true, func(p buckets.Page) {
		for _, folder := range p.Folders {
			list = append(list, path.Base(folder))
		}
	})
	return list, err
}

// pages visits a list page by page.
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

// Written implements Place.
func (b *bucket) Written(ctx context.Context, folder string) (last time.Time, err error) {
	err = b.pages(ctx, folder+"/", false, func(p buckets.Page) {
		for _, f := range p.Files {
			if f.Written.After(last) {
				last = f.Written
			}
		}
	})
	return last, err
}

// Remove implements Place.
func (b *bucket) Remove(ctx context.Context, folder string) error {
	if err := b.removeObject(ctx, b.object(folder+"/"+manifestName)); err != nil {
		return err
	}
	var files []buckets.File
	if err := b.pages(ctx, folder+"/", false, func(p buckets.Page) { files = append(files, p.Files...) }); err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(atOnce)
	for _, f := range files {
		group.Go(func() error { return b.removeObject(ctx, f.Name) })
	}
	return group.Wait()
}

// removeObject removes a file, if it is there.
func (b *bucket) removeObject(ctx context.Context, object string) error {
	err := b.try(ctx, "delete", strings.TrimPrefix(object, b.object("")), func(ctx context.Context, _ func(int)) error { return b.objects.Remove(ctx, object) })
	if notThere(err) {
		return nil
	}
	return err
}
