package watch

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// A Relay adds the responses of watches that another node serves to a local stream. These watches get their IDs from the stream,
// take part in its stream-wide progress notifications, and end when it ends. A single goroutine forwards the responses:
//
//	relay, err := stream.NewRelay(accounts, owner, source.ProgressAll)
//	id, err := relay.Take(&spec)               // a watch begins
//	for {
//		err := relay.Ready(ctx)
//		answers, err := source.Receive()
//		if relay.Put(answers) {
//			err := relay.Taken(ctx)
//		}
//	}
//
// Relayed responses count toward the tenant's in-flight limit, like those of local watches.
type Relay struct {
	stream *Stream
	// ask requests stream-wide progress from the other node. It is nil if no node serves the relay. It is called with the
	// stream's mu held, so it must not block.
	ask func()
	// taken is signaled when Next has returned the responses that Put queued.
	taken chan struct{}

	// The remaining fields are guarded by the stream's mu.
	watches map[int64]*relayed
	lost    bool // the connection to the other node is lost (see Lose)
	asked   bool // the relay is waiting for the other node's stream-wide progress notification
	gave    bool // Put has queued responses that Next has not returned yet
}

// relayed is one watch of a relay.
type relayed struct {
	relay *Relay
	// resume is the revision from which the watch would resume. sent is the last revision whose events were all delivered.
	resume, sent mvcc.Revision
}

// NewRelay returns a relay for an owner's watches. The callback requests stream-wide progress from the other node. It may be
// nil for a relay that only holds watches until other relays adopt them. NewRelay returns a *tenancy.QuotaError if the tenant
// has too many streams, or the stream's error if the stream has ended.
func (s *Stream) NewRelay(accounts *Accounts, owner Owner, ask func()) (*Relay, error) {
	if err := s.joinAccounts(accounts, owner, Config{}.WithDefaults().SendingBytesMax); err != nil {
		return nil, err
	}
	r := &Relay{stream: s, ask: ask, taken: make(chan struct{}, 1), watches: make(map[int64]*relayed)}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.relays = append(s.relays, r)
	return r, nil
}

// Take reserves the ID that spec requests, or assigns a free ID. It returns ErrWatchIDInUse, or the stream's error if it has
// ended.
func (r *Relay) Take(spec *Spec) (int64, error) {
	s := r.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	id, err := s.takeID(spec.ID, spec.Numbered)
	if err != nil {
		return 0, err
	}
	if s.relayed == nil {
		s.relayed = make(map[int64]*relayed)
	}
	s.all.mixed = true // a pending stream-wide progress request does not cover this watch
	w := &relayed{relay: r, resume: spec.From}
	s.relayed[id], r.watches[id] = w, w
	return id, nil
}

// Free releases the ID of a watch that did not start.
func (r *Relay) Free(id int64) {
	r.stream.mu.Lock()
	defer r.stream.mu.Unlock()
	r.forget(id)
}

// Adopt moves a watch to this relay from another relay that has lost its connection. It returns false if the watch has already
// ended.
func (r *Relay) Adopt(id int64) bool {
	r.stream.mu.Lock()
	defer r.stream.mu.Unlock()
	w := r.stream.relayed[id]
	if w == nil {
		return false
	}
	r.stream.all.mixed = true // the node that a pending progress request went to no longer covers this watch
	from := w.relay
	delete(from.watches, id)
	if from.lost && len(from.watches) == 0 {
		r.stream.dropRelay(from)
	}
	w.relay = r
	r.watches[id] = w
	return true
}

// forget removes a relayed watch without sending a response. The caller must hold mu.
func (r *Relay) forget(id int64) {
	if w := r.stream.relayed[id]; w != nil {
		delete(w.relay.watches, id)
		delete(r.stream.relayed, id)
	}
}

// fullPause is how often Ready rechecks the in-flight limit.
const fullPause = 20 * time.Millisecond

// Ready waits until the tenant's in-flight responses are within the limit, so that the relay may receive more responses from
// the other node.
func (r *Relay) Ready(ctx context.Context) error {
	for {
		s := r.stream
		s.mu.Lock()
		full := s.account != nil && s.ended == nil && s.account.sending.bytes.Load() > s.sendingMax
		s.mu.Unlock()
		if !full {
			return nil
		}
		if !pacing.Sleep(ctx, fullPause) {
			return fmt.Errorf("wait for responses to be sent: %w", context.Cause(ctx))
		}
	}
}

// Put queues responses for the stream's Next method. It drops the responses of watches that have ended or that belong to another
// relay. It returns false if it queued no response.
func (r *Relay) Put(answers []Answer) (put bool) {
	s := r.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended != nil {
		return false
	}

	for _, a := range answers {
		if a.All {
			r.notifyAll(a.Revision)
			continue
		}
		w := s.relayed[a.WatchID]
		if w == nil || w.relay != r {
			continue
		}
		w.note(&a)
		if a.Canceled {
			r.forget(a.WatchID)
		}
		if len(a.Events) > 0 {
			s.charge(&a)
		}
		s.answers = append(s.answers, a)
		put = true
	}

	if put {
		r.gave = true
		select {
		case <-r.taken: // discard a signal left over from an earlier Put
		default:
		}
		s.signal()
	}
	return put
}

// Taken waits until Next has returned the responses from Put. It fails only if ctx is done.
func (r *Relay) Taken(ctx context.Context) error {
	select {
	case <-r.taken:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for responses to be read: %w", context.Cause(ctx))
	}
}

// note updates the watch's position from a response.
func (w *relayed) note(a *Answer) {
	w.sent = max(w.sent, a.Revision)
	if w.resume = max(w.resume, a.Revision+1); a.Fragment {
		w.resume, w.sent = a.Revision, a.Revision-1
	}
}

// Finish ends a watch, unless it has already ended. err is nil if the client canceled the watch.
func (r *Relay) Finish(id int64, resume mvcc.Revision, err error) {
	s := r.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.relayed[id]; w != nil && s.ended == nil {
		w.resume = resume
		s.endRelayed(id, w, err)
		s.signal()
	}
}

// endRelayed removes a relayed watch and queues its Canceled response. The caller must hold mu.
func (s *Stream) endRelayed(id int64, w *relayed, err error) {
	delete(w.relay.watches, id)
	delete(s.relayed, id)
	s.answers = append(s.answers, Answer{WatchID: id, Canceled: true, Err: err, Resume: w.resume, Revision: w.sent, Latest: w.sent})
}

// endAllRelayed ends all relayed watches, in ID order. The caller must hold mu.
func (s *Stream) endAllRelayed(err error) {
	ids := make([]int64, 0, len(s.relayed))
	for id := range s.relayed {
		ids = append(ids, id)
	}
	slices.SortFunc(ids, cmp.Compare)
	for _, id := range ids {
		s.endRelayed(id, s.relayed[id], err)
	}
}

// Lose records that the connection to the other node is lost. The relay keeps its watches until other relays adopt them.
func (r *Relay) Lose() {
	s := r.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	r.ask, r.lost = nil, true
	r.notifyAll(0)
	if len(r.watches) == 0 {
		s.dropRelay(r)
	}
}

// dropRelay removes a relay from the stream. The caller must hold mu.
func (s *Stream) dropRelay(r *Relay) {
	if i := slices.Index(s.relays, r); i >= 0 {
		s.relays = slices.Delete(s.relays, i, i+1)
	}
}

// notifyAll records the revision that the other node has reported for a pending stream-wide progress request. A revision of 0
// means that the node reported none. The caller must hold mu.
func (r *Relay) notifyAll(revision mvcc.Revision) {
	s := r.stream
	if !r.asked {
		return
	}
	r.asked = false
	s.all.lower(revision)
	if s.all.left--; s.all.left == 0 {
		s.finishAll()
	}
}

// askRelays requests stream-wide progress from the relays that have watches, and returns how many relays it asked. If one of
// those relays has no connection to another node, the resulting notification has no revision. The caller must hold mu.
func (s *Stream) askRelays() (parts int) {
	for _, r := range s.relays {
		switch {
		case len(r.watches) == 0:
		case r.ask == nil:
			s.all.mixed = true
		default:
			r.asked = true
			parts++
			r.ask()
		}
	}
	return parts
}

// tookAnswers notifies the relays that Next read their responses. The caller must hold mu.
func (s *Stream) tookAnswers() {
	for _, r := range s.relays {
		if r.gave {
			r.gave = false
			select {
			case r.taken <- struct{}{}:
			default: // a signal is already pending
			}
		}
	}
}
