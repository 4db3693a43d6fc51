package watches

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// writer makes random writes until it is stopped, and records those that were acknowledged.
type writer struct {
	kv      *flotilla.KV
	random  *rand.Rand
	name    int
	n       int
	padding int
	writes  []Write
	err     error

	acknowledged atomic.Int64 // len(writes), safe to read while the writer runs
}

// randomKey picks from a small set of keys, so that writers often modify the same key.
func randomKey(random *rand.Rand) string {
	return fmt.Sprintf("%c/%d", 'a'+rune(random.IntN(3)), random.IntN(8))
}

func (w *writer) run(ctx context.Context, stop <-chan struct{}, pace func(context.Context)) {
	for w.err == nil {
		pace(ctx)
		if !pacing.SleepOrStop(stop, time.Duration(w.random.IntN(4000))*time.Microsecond) || ctx.Err() != nil {
			return
		}

		w.n++
		var write Write
		var err error
		switch w.random.IntN(6) {
		case 0:
			write, err = w.delete(ctx)
		case 1, 2:
			write, err = w.txn(ctx)
		default:
			write, err = w.put(ctx)
		}

		switch {
		case err == nil && write.Revision != 0:
			w.writes = append(w.writes, write)
			w.acknowledged.Add(1)
		case err != nil && !explained(err):
			w.err = err
		}
	}
}

// explained reports whether a failed write can be explained by a stopped or unreachable node, or by the end of the run. Such a
// write may or may not have been applied, and the watches are correct either way.
func explained(err error) bool {
	var e *flotilla.Error
	if !errors.As(err, &e) {
		return false
	}
	switch e.Code {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled:
		return true
	default:
		return flotilla.OutcomeUnknown(err) || e.Code == connect.CodeResourceExhausted && e.RetryAfter > 0
	}
}

func (w *writer) value() string {
	value := fmt.Sprintf("%d-%d", w.name, w.n)
	if w.random.IntN(50) == 0 {
		value += strings.Repeat("x", w.random.IntN(w.padding))
	}
	return value
}

func (w *writer) put(ctx context.Context) (Write, error) {
	key, value := randomKey(w.random), w.value()
	result, err := w.kv.Put(ctx, key, []byte(value), nil)
	if err != nil {
		return Write{}, fmt.Errorf("put: %w", err)
	}
	return Write{Revision: result.Revision, Puts: map[string]string{key: value}}, nil
}

func (w *writer) delete(ctx context.Context) (Write, error) {
	key := randomKey(w.random)
	result, err := w.kv.Delete(ctx, key, nil)
	if err != nil {
		return Write{}, fmt.Errorf("delete: %w", err)
	}
	if result.Deleted == 0 {
		return Write{}, nil
	}
	return Write{Revision: result.Revision, Deleted: []string{key}}, nil
}

// txn writes and deletes several keys in one revision.
func (w *writer) txn(ctx context.Context) (Write, error) {
	write := Write{Puts: make(map[string]string)}
	var txn flotilla.Txn
	for range 2 + w.random.IntN(4) {
		key, value := randomKey(w.random), w.value()
		if _, ok := write.Puts[key]; ok {
			continue
		}
		write.Puts[key] = value
		txn.Then = append(txn.Then, flotilla.OpPut(key, []byte(value), nil))
	}
	gone := randomKey(w.random)
	if _, ok := write.Puts[gone]; !ok {
		write.Deleted = []string{gone}
		txn.Then = append(txn.Then, flotilla.OpDelete(gone, nil))
	}
	result, err := w.kv.Txn(ctx, txn)
	if err != nil {
		return Write{}, fmt.Errorf("txn: %w", err)
	}
	write.Revision = result.Revision
	return write, nil
}
