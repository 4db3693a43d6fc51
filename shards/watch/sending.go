package watch

import (
	"sync"
	"sync/atomic"
	"time"
)

// readersMax is the number of a tenant's streams that may read history concurrently. A page of history counts as in flight only
// after it has been read, so concurrent reads can exceed the tenant's in-flight limit. readersMax bounds that excess.
const readersMax = 4

// sending tracks a tenant's in-flight responses. A response is in flight from when Next returns it until the next call to Next
// or Close. While the total is over the limit, which shrinks as node-wide usage grows, the tenant's streams return no events.
//
// The total always drains eventually, because protocol handlers close streams whose clients stop reading. A tenant with nothing
// in flight is never blocked, so it never waits for another tenant's clients.
//
// W4: a response counts as in flight only while it waits for its client to read it, never while it waits for anything else.
type sending struct {
	bytes   amount
	readers chan struct{} // semaphore for history reads

	waits   atomic.Bool // true if any stream is waiting; can be read without mu
	mu      sync.Mutex
	waiting map[*Stream]struct{} // streams to wake when the total is within the limit again
}

func newSending(all *atomic.Int64) sending {
	return sending{bytes: amount{all: all}, readers: make(chan struct{}, readersMax)}
}

// over reports whether a tenant that has the given number of bytes in flight exceeds its limit, and therefore has to wait.
func (a *sending) over(bytes, bytesMax int64) bool {
	return bytes > 0 && bytes > a.bytes.most(bytesMax)
}

// full reports whether the stream must hold back its events. If so, the stream is woken once it may continue.
func (a *sending) full(s *Stream, bytesMax int64) bool {
	if !a.over(a.bytes.Load(), bytesMax) {
		return false
	}
	a.mu.Lock()
	if a.waiting == nil {
		a.waiting = make(map[*Stream]struct{})
	}
	a.waiting[s] = struct{}{}
	a.waits.Store(true)
	a.mu.Unlock()
	return a.over(a.bytes.Load(), bytesMax) // check again, in case the total fell before the stream was registered
}

// add adjusts the total by bytes, which may be negative. If the total falls to within the limit, it wakes the waiting streams.
func (a *sending) add(bytes, bytesMax int64) {
	if a.over(a.bytes.Add(bytes), bytesMax) || bytes >= 0 || !a.waits.Load() {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for s := range a.waiting {
		s.signal()
	}
	a.waiting = nil
	a.waits.Store(false)
}

// forget removes a stream from the waiting set.
func (a *sending) forget(s *Stream) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.waiting, s)
}

// startReading waits for a slot to read history, typically for milliseconds. The caller must call endReading after it has
// charged the result to the account.
func (a *sending) startReading() { a.readers <- struct{}{} }

// startReadingUnless is like startReading, but returns false if it has to wait and done is closed first.
func (a *sending) startReadingUnless(done <-chan struct{}) bool {
	select {
	case a.readers <- struct{}{}:
		return true
	default:
	}
	select {
	case a.readers <- struct{}{}:
		return true
	case <-done:
		return false
	}
}

func (a *sending) endReading() { <-a.readers }

// wastedReadPause is how many times its own duration a wasted read keeps its slot. All of a tenant's slots together then use at most
// half of a CPU for such reads.
const wastedReadPause = 2*readersMax - 1

// endReadingPage is endReading for a page of history. The read was wasted if it scanned a very large revision without delivering
// anything, because nothing matched or the watch is throttled. No rate limit counts that work, and thousands of watches can repeat it.
func (a *sending) endReadingPage(began time.Time, wasted bool) {
	if wasted {
		time.AfterFunc(wastedReadPause*time.Since(began), a.endReading)
	} else {
		a.endReading()
	}
}

// cost estimates the memory that a response uses while it is in flight: its events, which may not be shared with other watches,
// plus the protocol handler's encoded copy.
func (a *Answer) cost() int64 {
	n := 0
	for _, e := range a.Events {
		n += eventOverheadBytes + 2*e.answerBytes(a.PrevKV)
	}
	return int64(n)
}

// join counts the stream toward the tenant's stream limit when its first watch is created.
func (s *Stream) join(hub *Hub, owner Owner) error {
	return s.joinAccounts(hub.accounts, owner, hub.cfg.SendingBytesMax)
}

func (s *Stream) joinAccounts(accounts *Accounts, owner Owner, sendingMax int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended != nil {
		return s.ended
	}
	if s.account != nil {
		return nil
	}
	account, err := accounts.openStream(owner.Tenant, owner.StreamsMax)
	if err != nil {
		return err
	}
	s.accounts, s.account, s.sendingMax = accounts, account, int64(sendingMax)
	return nil
}

// full reports whether the stream must hold back its events because the tenant is over its in-flight limit. The caller must hold
// mu.
func (s *Stream) full() bool {
	return s.account != nil && s.ended == nil && s.account.sending.full(s, s.sendingMax)
}

// charge counts a response as in flight at its current size, replacing any earlier charge for it. The caller must hold mu.
func (s *Stream) charge(a *Answer) {
	cost := a.cost()
	s.account.sending.add(cost-a.charged, s.sendingMax)
	s.sending += cost - a.charged
	a.charged = cost
}

// wasSent releases the in-flight charge for all of the stream's responses.
func (s *Stream) wasSent() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sending != 0 {
		s.account.sending.add(-s.sending, s.sendingMax)
		s.sending = 0
	}
}

// leaveAccount releases the stream's in-flight bytes, and removes it from the tenant's stream count.
func (s *Stream) leaveAccount() {
	s.wasSent()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.account != nil {
		s.account.sending.forget(s)
		s.accounts.closeStream(s.account)
		s.account = nil
	}
}
