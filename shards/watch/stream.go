package watch

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// StreamConfig configures a Stream. Zero fields use the defaults.
type StreamConfig struct {
	// ProgressInterval is how long a watch must be idle before it gets a progress notification, if it has opted in to them. The
	// interval varies randomly by ±10%. Default 10 min.
	ProgressInterval time.Duration
	// SilenceMax is how long the stream may be idle before it sends a progress notification, so that proxies keep the connection
	// open. Random jitter shortens this time by up to a third. 0 disables these notifications.
	SilenceMax time.Duration
	// Unasked lets the stream send the progress notifications that SilenceMax requires even for a watch that did not opt in to
	// progress notifications.
	Unasked bool
	// SpeakAway asks a watch on another node to send the progress notification that SilenceMax requires. It is called if no local
	// watch can send that notification, and must not block. It is nil if the stream cannot have watches on other nodes.
	SpeakAway func()
	// StillValid returns an error once the caller's credential is no longer valid, and that error ends all watches. It is called
	// just before responses are delivered and also once per second, so it should be cheap. By default, the credential is always valid.
	StillValid func(context.Context) error
	// FromZero makes the assigned watch IDs start at 0 instead of 1.
	FromZero bool
	// Throttle limits the rate at which events are delivered. It does not apply to events that are relayed from other nodes. By
	// default, there is no limit.
	Throttle Throttle
}

// validityInterval is how often an idle stream checks its credential. It is therefore the longest time for which the stream stays
// open after the credential has become invalid.
const validityInterval = time.Second

func (c StreamConfig) withDefaults() StreamConfig {
	c.ProgressInterval = cmp.Or(c.ProgressInterval, 10*time.Minute)
	return c
}

// A Stream multiplexes one client's watches. A single goroutine calls Next to get the responses of all of them. Create, Cancel
// and the other methods may be called from other goroutines.
//
// The watches are served round-robin, so a busy watch cannot starve the others.
type Stream struct {
	cfg StreamConfig
	// wake is signaled when Next may have work to do.
	wake chan struct{}
	// capacity is signaled to wake Stream.Room when there may be space for another response.
	capacity chan struct{}
	// timer triggers periodic progress notifications, and validity triggers the credential and idle checks. Each is nil if it is
	// not needed. Only Next uses them.
	timer, validity *time.Timer
	// lastActive is when Next last returned a response, and silenceLimit is how long the stream may be idle after that. Only Next
	// uses them.
	lastActive   time.Time
	silenceLimit time.Duration

	// mu is locked after a feed's mu.
	mu      sync.Mutex
	watches map[int64]*watcher
	lastID  int64
	answers []Answer   // queued responses, returned before any local events
	ready   []*watcher // watches that have something to deliver, without duplicates
	all     allProgress
	// midRevision is the watch with Spec.Contiguous whose last response was a fragment, if any. No other watch is served meanwhile.
	midRevision *watcher
	// throttledSmall and throttledLarge hold the watches that wait for cfg.Throttle. The size of a watch's largest pending event
	// determines which of the two queues it joins.
	throttledSmall, throttledLarge throttledQueue
	// reported is the revision of the last stream-wide progress notification, and reportedFor is the namespace of that revision.
	reported    mvcc.Revision
	reportedFor tenancy.NamespaceID
	timed       bool  // a watch has opted in to periodic progress notifications
	ended       error // the error that ended the stream; Next returns it after the last response
	// relays holds the relays that carry the responses of watches on other nodes. relayed holds those watches by ID. Both are
	// nil while the stream has no such watches.
	relays  []*Relay
	relayed map[int64]*relayed
	// endsWith, if set, is the error with which the stream ends as soon as it has no watches. See EndAfter.
	endsWith error
	// expected is the number of watches that are moving between a relay and a local replica. They keep the stream open.
	expected int

	// account is the tenant's account, set when the first watch is created. All watches of a stream belong to one tenant.
	// sending is this stream's part of the tenant's in-flight bytes.
	accounts   *Accounts
	account    *account
	sending    int64
	sendingMax int64
}

// NewStream returns a new stream. The caller must close it.
func NewStream(cfg StreamConfig) *Stream {
	s := &Stream{cfg: cfg.withDefaults(), wake: make(chan struct{}, 1), capacity: make(chan struct{}, 1), watches: make(map[int64]*watcher)}
	if cfg.FromZero {
		s.lastID = -1
	}
	if cfg.StillValid != nil || cfg.SilenceMax > 0 {
		s.validity = time.NewTimer(validityInterval)
	}
	s.noteActivity()
	return s
}

// Owner identifies the tenant and namespace of a watch, and carries the tenant's limits.
type Owner struct {
	// Tenant is the owning tenant.
	Tenant tenancy.TenantID
	// KeyID is the ID of the caller's API key, if any. A node that serves forwarded watches applies that key's byte rate.
	KeyID string
	// WatchesMax limits the tenant's watches on this node. 0 means no limit.
	WatchesMax int
	// StreamsMax limits the tenant's watch streams on this node. 0 means no limit.
	StreamsMax int
	// Namespace is the watched namespace.
	Namespace tenancy.NamespaceID
	// RequiresLeader keeps the watch off replicas that have lost their leader. See Config.CheckLeader.
	RequiresLeader bool
}

// Create starts a watch on a namespace of the hub's shard. The stream returns a Created response before the watch's events.
// Create can fail with ErrWatchIDInUse, a *tenancy.QuotaError, the error of a closed hub, or a read error. If it fails, it
// creates no watch and queues no response.
func (s *Stream) Create(hub *Hub, owner Owner, spec Spec) error {
	if owner.RequiresLeader && hub.cfg.CheckLeader != nil {
		if err := hub.cfg.CheckLeader(); err != nil {
			return err
		}
	}
	if err := s.join(hub, owner); err != nil {
		return err
	}
	account, err := hub.accounts.open(owner.Tenant, owner.WatchesMax)
	if err != nil {
		return err
	}
	feed, err := hub.enter(owner.Namespace, account)
	if err != nil {
		hub.accounts.close(account)
		return err
	}

	w := &watcher{
		stream: s, feed: feed, account: account, id: spec.ID, start: spec.Start, end: spec.End,
		prevKV: spec.PrevKV, noPut: spec.NoPut, noDelete: spec.NoDelete, progress: spec.Progress,
		fragment: spec.Fragment, contiguous: spec.Contiguous,
		next: position{revision: spec.From}, seen: max(spec.From, 1) - 1, behind: true,
	}
	if w.prevKV {
		feed.wantPrevious.Add(1)
	}
	if err := feed.begin(w, &spec); err != nil {
		w.leave()
		return err
	}
	return nil
}

// begin assigns the watch's ID and queues its Created response. A watch that starts after the newest revision goes live at once.
// Any other watch starts by reading history.
func (f *feed) begin(w *watcher, spec *Spec) error {
	known, err := f.know()
	if err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	s := w.stream
	s.mu.Lock()
	defer s.mu.Unlock()

	published, _ := f.newest()
	if spec.Resumes && published != 0 && published < w.seen && f.hub.cfg.Confirmed() {
		return &mvcc.CompactedError{CompactRevision: published}
	}
	if err := s.register(w, spec.Numbered); err != nil {
		return err
	}

	published = cmp.Or(published, known) // a snapshot restore may have reset the feed's revision meanwhile
	if w.next.revision == 0 {
		w.next.revision = published + 1
	}
	f.countBehind(w, true)
	if w.next.revision > published {
		f.goLive(w)
	}

	w.sent = min(w.next.revision-1, published)
	s.answers = append(s.answers, Answer{WatchID: w.id, Created: true, Revision: w.sent, Latest: published, PrevKV: w.prevKV})
	if w.readsHistory() {
		s.makeReady(w)
	}
	s.joinAll(w)
	s.signal()
	return nil
}

// register assigns the watch's ID and adds it to the stream. The caller must hold mu.
func (s *Stream) register(w *watcher, numbered bool) error {
	id, err := s.takeID(w.id, numbered)
	if err != nil {
		return err
	}
	w.id = id
	s.watches[w.id] = w
	s.timed = s.timed || w.progress
	return nil
}

// takeID returns the ID for a new watch. If the client requested a particular ID, takeID returns that ID, provided that it is
// free. Otherwise, it picks the next free ID. An ID of 0 counts as a request only if numbered is true. The caller must hold
// mu.
func (s *Stream) takeID(id int64, numbered bool) (int64, error) {
	switch {
	case s.ended != nil:
		return 0, s.ended
	case id == 0 && !numbered:
		for id = s.lastID + 1; s.hasID(id); id++ {
		}
		s.lastID = id
	case s.hasID(id):
		return 0, ErrWatchIDInUse
	}
	return id, nil
}

// hasID reports whether a local or relayed watch uses the ID. The caller must hold mu.
func (s *Stream) hasID(id int64) bool { return s.watches[id] != nil || s.relayed[id] != nil }

// know returns the namespace's revision. It reads it from the store if the feed does not know it yet.
func (f *feed) know() (mvcc.Revision, error) {
	published, resets := f.newest()
	if published != 0 {
		return published, nil
	}
	var revision mvcc.Revision
	err := f.hub.read(f.namespace, func(_ mvcc.Reader, state mvcc.State) error {
		revision = state.Revision
		return nil
	})
	if err != nil {
		return 0, err
	}
	f.learn(revision, resets)
	return revision, nil
}

// Refuse rejects a request to create a watch. It queues the error response behind the responses that are already queued.
func (s *Stream) Refuse(id int64, err error) {
	s.answer(Answer{WatchID: id, Created: true, Canceled: true, Err: err})
}

// Cancel cancels a watch, and queues a response with Canceled set. If the ID is unknown, that response carries ErrWatchNotFound.
func (s *Stream) Cancel(id int64) {
	s.mu.Lock()
	w := s.watches[id]
	s.mu.Unlock()
	if w == nil || !s.cancel(w, nil) {
		s.answer(Answer{WatchID: id, Canceled: true, Err: ErrWatchNotFound})
	}
}

// FailNamespace ends the stream's local watches on a namespace with an error.
func (s *Stream) FailNamespace(ns tenancy.NamespaceID, err error) {
	s.mu.Lock()
	watches := s.sorted()
	s.mu.Unlock()
	for _, w := range watches {
		if w.feed.namespace == ns {
			s.cancel(w, err)
		}
	}
}

// answer queues a response, unless the stream has ended.
func (s *Stream) answer(a Answer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended != nil {
		return
	}
	s.answers = append(s.answers, a)
	s.signal()
}

// cancel ends a watch. It returns false if the watch has already ended.
func (s *Stream) cancel(w *watcher, err error) bool {
	s.mu.Lock()
	if w.ended {
		s.mu.Unlock()
		return false
	}
	s.end(w, err)
	s.signal()
	s.mu.Unlock()
	w.leave()
	return true
}

// end removes a watch from the stream and queues its Canceled response. The caller must hold mu, and must call w.leave after
// releasing it.
func (s *Stream) end(w *watcher, err error) {
	w.ended = true
	delete(s.watches, w.id)
	s.answers = append(s.answers, Answer{
		WatchID: w.id, Canceled: true, Err: err, Resume: w.resume(), Revision: w.sent, Latest: w.sent, Lost: w.lost(err),
	})
	s.leaveAll(w)
	s.leaveThrottled(w)
}

// leave removes an ended watch from its feed, and releases its buffer and its place in the tenant's watch count.
func (w *watcher) leave() {
	f := w.feed
	f.mu.Lock()
	f.index.remove(w)
	f.countBehind(w, false)
	f.mu.Unlock()
	w.stream.mu.Lock()
	w.releaseBuffer()
	w.stream.mu.Unlock()
	if w.prevKV {
		f.wantPrevious.Add(-1)
	}
	f.hub.leave(f)
	f.hub.accounts.close(w.account)
}

// Expect prevents EndAfter from ending the stream while a watch is temporarily removed from it, because the watch is moving
// between a relay and a local replica. The caller must call the returned function when the move is over.
func (s *Stream) Expect() (arrived func()) {
	change := func(by int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.expected += by
		s.signal()
	}
	change(1)
	return func() { change(-1) }
}

// EndAfter ends the stream once it has no watches. Next returns err after the last response.
func (s *Stream) EndAfter(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endsWith = err
	s.signal()
}

// End cancels all watches with the given error. Next returns their final responses, and then that error.
func (s *Stream) End(err error) {
	s.mu.Lock()
	if s.ended == nil {
		s.ended = err
	}
	ended := s.sorted()
	for _, w := range ended {
		s.end(w, err)
	}
	s.endAllRelayed(err)
	s.signal()
	s.signalCapacity()
	s.mu.Unlock()
	for _, w := range ended {
		w.leave()
	}
}

// Close ends the stream. Do not call Next afterward.
func (s *Stream) Close() {
	s.End(errStreamClosed)
	s.leaveAccount()
	for _, timer := range []*time.Timer{s.timer, s.validity} {
		if timer != nil {
			timer.Stop()
		}
	}
}

// sorted returns the stream's local watches, ordered by ID. The caller must hold mu.
func (s *Stream) sorted() []*watcher {
	list := make([]*watcher, 0, len(s.watches))
	for _, w := range s.watches {
		list = append(list, w)
	}
	slices.SortFunc(list, func(a, b *watcher) int { return cmp.Compare(a.id, b.id) })
	return list
}

// Watches returns the number of watches on the stream, including relayed watches.
func (s *Stream) Watches() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.watches) + len(s.relayed)
}

// makeReady adds a watch to the ready queue and wakes Next, unless the watch is already queued, has ended or is throttled. The
// caller must hold mu.
func (s *Stream) makeReady(w *watcher) {
	if !w.queued && !w.ended && w.unpaid == 0 {
		w.queued = true
		s.ready = append(s.ready, w)
		s.signal()
	}
}

func (s *Stream) signal() {
	select {
	case s.wake <- struct{}{}:
	default: // a signal is already pending
	}
}

// push adds events to a live watch's buffer. If they do not fit, it makes the watch fall back to history and returns false. The
// caller must hold the feed's mu.
func (s *Stream) push(w *watcher, list eventList) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.ended {
		return true
	}
	kept := w.hold(list)
	if !kept {
		w.fall(list.events[0].Revision - 1)
	}
	s.makeReady(w)
	return kept
}

// fallBehind makes a live watch fall back to reading history. The caller must hold the feed's mu.
func (s *Stream) fallBehind(w *watcher, matched mvcc.Revision) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.ended {
		return
	}
	w.fall(matched)
	s.makeReady(w)
}
