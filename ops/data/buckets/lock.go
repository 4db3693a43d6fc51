package buckets

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"time"
)

// Locks prevents anyone from deleting objects until a given time.
type Locks interface {
	// CanLock reports whether the bucket has object lock.
	CanLock(ctx context.Context) (bool, error)
	// WriteLocked writes an object with a lock.
	WriteLocked(ctx context.Context, name string, data []byte, until time.Time) error
	// LockOf returns an object's lock.
	LockOf(ctx context.Context, name string) (Lock, error)
	// Extend locks an object for longer.
	Extend(ctx context.Context, name string, until time.Time) error
}

// A Lock is until when an object cannot be deleted. The zero value is none.
type Lock struct {
	Until time.Time `json:"until"`
	// Strict means that not even the bucket's owner can remove it.
	Strict bool `json:"strict"`
}

// ErrNoLocks says that objects of this kind of store are not locked.
var ErrNoLocks = errors.New("only S3-compatible stores can lock backups")

// NoLocks implements Locks for the stores other than S3.
type NoLocks struct{}

// CanLock returns ErrNoLocks.
func (NoLocks) CanLock(context.Context) (bool, error) { return false, ErrNoLocks }

// WriteLocked returns ErrNoLocks.
func (NoLocks) WriteLocked(context.Context, string, []byte, time.Time) error { return ErrNoLocks }

// LockOf reports that the object has no lock.
func (NoLocks) LockOf(context.Context, string) (Lock, error) { return Lock{}, nil }

// Extend returns ErrNoLocks.
func (NoLocks) Extend(context.Context, string, time.Time) error { return ErrNoLocks }

const (
	verbCanLock     = "/1/can-lock"
	verbWriteLocked = "/1/write-locked"
	verbLockOf      = "/1/lock-of"
	verbExtend      = "/1/extend"
)

// CanLock implements Locks.
func (c *client) CanLock(ctx context.Context) (can bool, err error) {
	text, err := c.ask(ctx, verbCanLock, url.Values{}, nil, nil)
	if err == nil {
		err = json.Unmarshal(text, &can)
	}
	return can, err
}

// WriteLocked implements Locks.
func (c *client) WriteLocked(ctx context.Context, name string, data []byte, until time.Time) error {
	_, err := c.ask(ctx, verbWriteLocked, url.Values{"name": {name}, "until": {until.Format(time.RFC3339)}}, data, nil)
	return err
}

// LockOf implements Locks.
func (c *client) LockOf(ctx context.Context, name string) (lock Lock, err error) {
	text, err := c.ask(ctx, verbLockOf, url.Values{"name": {name}}, nil, nil)
	if err == nil {
		err = json.Unmarshal(text, &lock)
	}
	return lock, err
}

// Extend implements Locks.
func (c *client) Extend(ctx context.Context, name string, until time.Time) error {
	_, err := c.ask(ctx, verbExtend, url.Values{"name": {name}, "until": {until.Format(time.RFC3339)}}, nil, nil)
	return err
}

// locking serves all four lock verbs.
func locking(w http.ResponseWriter, r *http.Request, objects Objects) (err error) {
	ctx, name := r.Context(), r.URL.Query().Get("name")
	until, untilErr := time.Parse(time.RFC3339, r.URL.Query().Get("until"))
	var answer any
	switch {
	case r.URL.Path == verbCanLock:
		answer, err = objects.CanLock(ctx)
	case r.URL.Path == verbLockOf:
		answer, err = objects.LockOf(ctx, name)
	case untilErr != nil:
		err = untilErr
	case r.URL.Path == verbExtend:
		err = objects.Extend(ctx, name, until)
	default:
		var data []byte
		if data, err = io.ReadAll(r.Body); err == nil {
			err = objects.WriteLocked(ctx, name, data, until)
		}
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(answer)
}
