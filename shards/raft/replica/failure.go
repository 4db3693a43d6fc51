package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"runtime/debug"
	"syscall"

	"github.com/cespare/xxhash/v2"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
)

// guard calls the given function, which runs the state machine for the entry at the given index. It converts a panic or an error
// to a *shards.ApplyError, unless the cause is a storage failure. The function must not commit the batch, because guard would
// then also recover from a panic during the commit. Such a panic leaves the store that all shards share in an unknown state, so
// it must end the process.
func (r *Replica) guard(index uint64, entry []byte, step func() error) (err error) {
	defer func() {
		var stack []byte
		switch value := recover().(type) {
		case nil:
		case error:
			err, stack = fmt.Errorf("panic: %w", value), debug.Stack()
		default:
			err, stack = fmt.Errorf("panic: %v", value), debug.Stack()
		}
		if err != nil && !r.isStorageError(err) {
			namespace, operation := r.machine.Interrupted()
			failed := &shards.ApplyError{Index: index, Namespace: namespace, Operation: operation, Cause: err, Stack: string(stack)}
			if namespace != 0 && !errors.Is(err, machine.ErrBadEntry) {
				failed.Hash = xxhash.Sum64(entry)
			}
			err = failed
		}
	}()
	return step()
}

func (r *Replica) isStorageError(err error) bool {
	return r.shard.NoteDamage(err) || errors.Is(err, store.ErrClosed) || errors.As(err, new(*store.FatalError)) ||
		errors.As(err, new(syscall.Errno)) || errors.As(err, new(*fs.PathError))
}
