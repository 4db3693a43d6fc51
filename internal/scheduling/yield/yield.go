// Package yield lets long computations give up their CPU, so that short requests do not wait for them. Otherwise Go preempts a
// goroutine only after 10 ms, and the kernel may leave a thread that has just woken up waiting until its next scheduler tick.
package yield

import (
	"io"
	"runtime"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
)

// CPU lets other goroutines and then other threads run.
func CPU() {
	runtime.Gosched()
	Thread()
}

// Burst is the amount by which a Budget may be exceeded temporarily.
const Burst = 50 * time.Millisecond

// A Budget lets a computation spend at most half of its time yielding. Without it, the computation would starve whenever another
// thread is busy. The zero value is ready to use, by one goroutine at a time.
type Budget struct {
	bucket pacing.Bucket
}

// Spend calls yield, unless the budget is used up.
func (b *Budget) Spend(yield func()) {
	began := time.Now()
	if b.bucket.Debt(began) < Burst {
		yield()
		b.bucket.Spend(2*time.Since(began), began)
	}
}

// SliceBytes takes less than a millisecond to compress, encrypt or hash.
const SliceBytes = 64 << 10

// Write writes blocks of data in slices, and yields the CPU after each full slice.
func Write(w io.Writer, blocks ...[]byte) error {
	var budget Budget
	for _, block := range blocks {
		for slice := range slices.Chunk(block, SliceBytes) {
			if _, err := w.Write(slice); err != nil {
				return err
			}
			if len(slice) == SliceBytes {
				budget.Spend(CPU)
			}
		}
	}
	return nil
}
