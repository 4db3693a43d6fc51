// Package scrub schedules and paces the passes in which a node verifies the checksums of its files, and those in which it compares
// its rows with other replicas. Each kind has its own Scrubber, because only the second depends on other nodes.
//
// The first pass starts shortly after the node, because damage often comes with a crash. A scheduled pass is spread over half the
// interval. A requested pass replaces it, and runs much faster.
package scrub

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/internal/pacing"
)

const (
	// firstDelay is the time before the first pass, and before a failed pass is repeated.
	firstDelay = 5 * time.Minute
	// checkWait is how long Check waits for a pass before it returns the progress.
	checkWait = 500 * time.Millisecond
)

// A Target is the files or the rows of a node.
type Target interface {
	ScrubBytes() int64
	Scrub(ctx context.Context, pace func(bytes int) error) error
}

// Progress describes a pass that Check has requested.
type Progress struct {
	// Pass identifies it in further calls of Check.
	Pass uint64
	// ReadBytes is how much it has verified, and TotalBytes is an estimate of the total.
	ReadBytes, TotalBytes int64
	// Done reports whether it has ended, and Err is its result.
	Done bool
	Err  error
}

// A Scrubber runs one pass at a time. Safe for concurrent use.
type Scrubber struct {
	target   Target
	newPacer pacerFactory
	interval time.Duration
	log      *slog.Logger
	bytes    prometheus.Counter
	// requests holds a token when a fast pass is wanted.
	requests chan struct{}
	// base precedes the number of the first pass. It is random, so that a number from before a restart is not recognized.
	base uint64

	mu                    sync.Mutex
	started, ended        uint64 // numbers of passes
	readBytes, totalBytes int64
	result                error
	succeeded             time.Time
	changed               chan struct{} // closed and replaced when a pass ends
}

// New returns a scrubber that verifies files once per interval.
func New(files Target, interval time.Duration, reg prometheus.Registerer, log *slog.Logger) *Scrubber {
	s := newScrubber(files, paceFiles, interval, log)
	s.register(reg,
		prometheus.CounterOpts{Name: "flotilla_scrub_bytes_total", Help: "Bytes of the store and the Raft log whose checksums were verified."},
		prometheus.GaugeOpts{Name: "flotilla_scrub_last_success_timestamp_seconds", Help: "When a scrub last found all files intact. 0 if none has since the node started."})
	return s
}

// NewForRows returns a scrubber that compares rows once per interval. The target must call pace once per slice.
func NewForRows(rows Target, interval time.Duration, reg prometheus.Registerer, log *slog.Logger) *Scrubber {
	s := newScrubber(rows, paceRows, interval, log)
	s.register(reg,
		prometheus.CounterOpts{Name: "flotilla_scrub_compared_bytes_total", Help: "Estimated disk space of the rows that this node has compared with other replicas."},
		prometheus.GaugeOpts{Name: "flotilla_scrub_last_match_timestamp_seconds", Help: "When a scrub last found that all rows match a quorum. 0 if none has since the node started."})
	return s
}

func newScrubber(target Target, pace pacerFactory, interval time.Duration, log *slog.Logger) *Scrubber {
	base := rand.Uint64N(1 << 52) //nolint:gosec // it is not a secret
	return &Scrubber{
		target: target, newPacer: pace, interval: interval, log: log,
		requests: make(chan struct{}, 1), base: base, started: base, ended: base, changed: make(chan struct{}),
	}
}

func (s *Scrubber) register(reg prometheus.Registerer, bytes prometheus.CounterOpts, success prometheus.GaugeOpts) {
	s.bytes = prometheus.NewCounter(bytes)
	reg.MustRegister(s.bytes, prometheus.NewGaugeFunc(success, func() float64 { return float64(max(s.LastSuccess().Unix(), 0)) }))
}

var errReplaced = errors.New("a fast pass was requested")

// Run runs passes until ctx ends.
func (s *Scrubber) Run(ctx context.Context) error {
	first := min(firstDelay, s.interval)
	next, retry := time.NewTimer(first), first
	defer next.Stop()
	for {
		fast := false
		select {
		case <-ctx.Done():
			return nil
		case <-next.C:
		case <-s.requests:
			fast = true
		}
		next.Reset(s.interval)
		err := s.pass(ctx, fast)
		if errors.Is(err, errReplaced) {
			continue
		}
		if before := s.end(err); err != nil && ctx.Err() == nil {
			if before == nil || before.Error() != err.Error() { // an upgrade can be held for weeks
				s.log.Warn("the scrub failed and will be repeated", "err", err)
			}
			next.Reset(retry)
			retry = pacing.Backoff{First: first, Max: max(first, s.interval/8)}.Next(retry) // each attempt reads everything again
		} else {
			retry = first
		}
	}
}

// Check returns the progress of a pass, after waiting briefly for its end. If the pass is 0 or unknown, Check requests a new one.
func (s *Scrubber) Check(ctx context.Context, pass uint64) Progress {
	s.mu.Lock()
	if pass <= s.base || pass > s.started {
		pass = s.started + 1
		s.request()
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, checkWait)
	defer cancel()
	for {
		progress, changed := s.progress(pass)
		if progress.Done || ctx.Err() != nil {
			return progress
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// Owns reports whether a pass number came from this scrubber's Check.
func (s *Scrubber) Owns(pass uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return pass > s.base && pass <= s.started+1
}

// ReadBytes returns how much the latest pass has read.
func (s *Scrubber) ReadBytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.readBytes
}

// LastSuccess returns when a pass last found everything intact, or the zero time.
func (s *Scrubber) LastSuccess() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.succeeded
}

func (s *Scrubber) request() {
	select {
	case s.requests <- struct{}{}:
	default:
	}
}

func (s *Scrubber) progress(pass uint64) (Progress, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := Progress{Pass: pass, TotalBytes: s.totalBytes, Done: s.ended >= pass}
	if s.started >= pass {
		p.ReadBytes = s.readBytes
	}
	if p.Done {
		p.Err = s.result
	}
	return p, s.changed
}

func (s *Scrubber) pass(ctx context.Context, fast bool) error {
	total := s.target.ScrubBytes()
	s.mu.Lock()
	s.started, s.readBytes, s.totalBytes = s.started+1, 0, total
	select {
	case <-s.requests: // this pass serves it
		fast = true
	default:
	}
	s.mu.Unlock()
	replaced := s.requests
	if fast {
		replaced = nil
	}
	pace, resumed := s.newPacer(total, s.interval/2, fast), time.Now()
	return s.target.Scrub(ctx, func(bytes int) error {
		if len(replaced) > 0 {
			return errReplaced
		}
		s.count(bytes)
		if pause := pace(bytes, time.Since(resumed)); pause > 0 {
			select {
			case <-ctx.Done():
			case <-time.After(pause):
			case <-replaced:
				s.request()
				return errReplaced
			}
			resumed = time.Now()
		}
		return ctx.Err()
	})
}

func (s *Scrubber) count(bytes int) {
	s.bytes.Add(float64(bytes))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readBytes += int64(bytes)
}

// end records the result of a pass, and returns the previous result.
func (s *Scrubber) end(err error) (before error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before = s.result
	if s.ended, s.result = s.started, err; err == nil {
		s.succeeded = time.Now()
	}
	close(s.changed)
	s.changed = make(chan struct{})
	return before
}
