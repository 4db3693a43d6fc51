package yield

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// freePasses is the number of passes per period that never wait.
	freePasses = 100
	period     = 50 * time.Millisecond
	// sharedFor is how long turnstiles stay in effect after two of them were used.
	sharedFor = 10 * time.Second
)

// A Group holds the turnstiles of a node's tenants. The zero value is ready to use.
type Group struct {
	last atomic.Pointer[Turnstile]
	// sharedAt is the last time, in Unix nanoseconds, at which a pass followed that of another tenant.
	sharedAt atomic.Int64
}

// A Turnstile divides CPU time by tenant. Go's scheduler divides it by goroutine, so each step of a quiet tenant's request would queue
// behind thousands of goroutines of a tenant that floods the node. A turnstile keeps those goroutines parked, and sends only a few at a
// time to the back of the scheduler's queue. It does not limit a tenant that is alone, or delay any goroutine while a CPU is idle.
//
// The zero value is ready to use, and is safe for concurrent use.
type Turnstile struct {
	period, passes atomic.Int64

	once  sync.Once
	slots chan struct{}
}

// Pass is called before work that a tenant can repeat without limit. A weight of 1 stands for about as much work as a small request.
// Nothing is held when Pass returns.
func (g *Group) Pass(t *Turnstile, weight int) {
	if g.due(t, weight) {
		t.wait(runtime.Gosched)
	}
}

// due counts a pass, and reports whether it has to wait.
func (g *Group) due(t *Turnstile, weight int) bool {
	now := time.Now().UnixNano()
	if g.last.Load() != t && g.last.Swap(t) != nil {
		g.sharedAt.Store(now)
	}
	if now-g.sharedAt.Load() >= int64(sharedFor) {
		return false
	}
	if current := now / int64(period); t.period.Load() != current {
		t.period.Store(current)
		t.passes.Store(0)
	}
	return t.passes.Add(int64(weight)) > freePasses
}

func (t *Turnstile) wait(yield func()) {
	t.once.Do(func() { t.slots = make(chan struct{}, runtime.GOMAXPROCS(0)) })
	t.slots <- struct{}{}
	yield()
	<-t.slots
}
