package queue_test

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const (
	// simTick is the simulation's time step. It is also the duration of a request that is answered promptly.
	simTick    = 100 * time.Millisecond
	simTimeout = 10 * time.Second
	simPeriod  = 90 * time.Second
	// Each simulation has one incident, such as an outage, between these two times. The test keeps enqueuing good messages, which the
	// receiver normally accepts, until simSendsEnd.
	simIncidentStart = 40 * time.Second
	simIncidentEnd   = 65 * time.Second
	simSendsEnd      = 2 * time.Minute

	// These pseudo status codes stand for requests that get no HTTP response.
	simRefused = 1
	simCrashed = 2
	simHung    = 3
)

// pushSim simulates push delivery from a queue to an HTTP endpoint, called the receiver. Like a real node, the simulated sender calls the
// queue only when the queue has signaled that there is work, or when the sender has results to report.
type pushSim struct {
	*namespace
	rand          *rand.Rand
	incident      string
	fifo          bool
	concurrency   int
	deliveriesMax uint32
	backoffMax    time.Duration

	now      time.Duration
	version  uint64
	signaled bool
	jobs     []*simJob
	// requests holds all requests in the order in which they started, and running holds those that have not finished.
	requests, running []*simRequest
}

type simJob struct {
	group string
	// status and retryAfter are the receiver's normal response to this message. They apply unless an incident, such as an outage, is in
	// progress.
	status     int
	retryAfter time.Duration
	sent       time.Duration
	// blocked is a flag that is set if the job's group has an earlier poison message, which is a message that the receiver always
	// rejects.
	blocked  bool
	requests []*simRequest
}

type simRequest struct {
	job        *simJob
	status     int
	start, end time.Duration
	result     *internalv1.PushResult
}

func TestPushModel(t *testing.T) {
	t.Parallel()
	seeds := []int{547} // with this seed, every waiting message has already been tried when the outage ends
	for seed := range 40 {
		seeds = append(seeds, seed)
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			s := newPushSim(t, seed, 0)
			t.Logf("incident %s, FIFO %v, concurrency %d, deliveries_max %d", s.incident, s.fifo, s.concurrency, s.deliveriesMax)
			for s.now < simSendsEnd || s.now%(10*time.Second) != 0 || s.holdsMessages() {
				require.Less(t, s.now, time.Hour, "the queue must drain")
				s.step()
			}
			s.checkLatency()
			s.checkProbes()
			s.checkOutcomes()
		})
	}
}

// At feature level 10, the simulation must always produce the same rows and timers, so that old log entries replay with the same
// results. The expected hash comes from an implementation that has only the level 10 rules.
func TestPushResultsAtFeatureLevel10NeverChange(t *testing.T) {
	t.Parallel()
	hash := sha256.New()
	for seed := range 20 {
		for s := newPushSim(t, seed, 10); s.now < simSendsEnd; {
			if s.step(); s.now%(10*time.Second) == 0 {
				fmt.Fprintf(hash, "%x %v", s.Rows, s.Timers)
			}
		}
	}
	require.Equal(t, "23ff0d00a6a450bb8ef89f6f2212e9e2", fmt.Sprintf("%x", hash.Sum(nil)[:16]))
}

func TestPushDeliveryDrainsTheQueueAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	for seed := range 5 {
		s := newPushSim(t, seed, 10)
		for s.now < simSendsEnd || s.now%(10*time.Second) != 0 || s.holdsMessages() {
			require.Less(t, s.now, time.Hour, "seed %d", seed)
			if s.step(); s.now > simIncidentStart+10*time.Second {
				s.OldLevel = 0
			}
		}
	}
}

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func newPushSim(t *testing.T, seed int, level uint32) *pushSim {
	t.Helper()
	r := rand.New(rand.NewPCG(uint64(seed), 1))
	s := &pushSim{
		rand: r, incident: []string{"none", "refused", "unavailable", "throttled", "paused"}[seed%5], fifo: r.IntN(3) == 0,
		concurrency: oneOf(r, 1, 4, 10, 50), deliveriesMax: oneOf[uint32](r, 0, 0, 1, 3), backoffMax: oneOf(r, 4*time.Second, 16*time.Second),
	}

	s.namespace = newNamespace(t, nil)
	s.OldLevel = level
	settings := &flotillav1.QueueSettings{Fifo: s.fifo, DeliveriesMax: s.deliveriesMax, DeadLetterQueue: "q/dead"}
	do[*flotillav1.SetQueueResponse](s.namespace, &flotillav1.SetQueueRequest{Queue: "q", Settings: settings})
	s.change(internalv1.PushChange_PUSH_CHANGE_SET)
	statuses := oneOf(r, []int{502}, []int{500}, []int{429, 503, 504, simCrashed}, []int{429, 500, 502, simCrashed})
	hanging := min(r.IntN(4), s.concurrency-1)
	for i := range oneOf(r, 0, 3, 20, 20) {
		job := &simJob{status: oneOf(r, statuses...)}
		if i < hanging {
			job.status = simHung
		} else if job.status == http.StatusInternalServerError {
			job.retryAfter = oneOf(r, 0, time.Second)
		}
		if s.fifo {
			job.group = fmt.Sprint("poison", i)
		}
		if s.add(job); s.fifo && i == 0 {
			s.add(&simJob{status: http.StatusOK, group: job.group, blocked: true})
		}
	}
	return s
}

func (s *pushSim) change(change internalv1.PushChange) {
	req := &internalv1.ChangePushRequest{Queue: "q", Change: change, Record: &internalv1.PushTargetRecord{Settings: &flotillav1.PushSettings{
		Concurrency: uint32(s.concurrency), RetryPeriod: durationpb.New(simPeriod), BackoffMin: durationpb.New(time.Second), BackoffMax: durationpb.New(s.backoffMax),
	}}}
	s.version = do[*internalv1.ChangePushResponse](s.namespace, req).GetView().GetRecord().GetVersion()
	s.signaled = s.signaled || s.signalsPush()
}

func (s *pushSim) add(job *simJob) {
	m := &flotillav1.NewMessage{Body: []byte(strconv.Itoa(len(s.jobs))), Group: job.group}
	if !s.fifo {
		m.Priority = oneOf[uint32](s.rand, 0, 5, 9)
	}
	job.sent, s.jobs = s.now, append(s.jobs, job)
	require.Nil(s.t, s.send(m)[0].GetError())
	s.signaled = s.signaled || s.signalsPush()
}

func (s *pushSim) addGood(count int) {
	for range count {
		s.add(&simJob{status: http.StatusOK, group: oneOf(s.rand, "", "a", "b", "c", "d")})
	}
}

func (s *pushSim) holdsMessages() bool {
	q := do[*flotillav1.GetQueueResponse](s.namespace, &flotillav1.GetQueueRequest{Queue: "q"}).GetQueue()
	return q.GetReady()+q.GetInFlight()+q.GetDelayed() > 0
}

func (s *pushSim) during(incident string) bool {
	return s.incident == incident && s.now >= simIncidentStart && s.now < simIncidentEnd
}

func (s *pushSim) step() {
	s.now += simTick
	s.pass(simTick)
	s.signaled = s.signaled || s.signalsPush()
	switch {
	case s.now == simIncidentStart && s.incident == "paused":
		s.change(internalv1.PushChange_PUSH_CHANGE_PAUSE)
	case s.now == simIncidentEnd && s.incident == "paused":
		s.change(internalv1.PushChange_PUSH_CHANGE_RESUME)
	case s.now == simIncidentStart && s.incident != "none":
		s.addGood(oneOf(s.rand, 1, 40))
	case s.now == simTick, s.now < simSendsEnd && s.rand.IntN(80) == 0:
		s.addGood(1)
	}

	req := &internalv1.SyncPushRequest{Queue: "q", Limit: 100, WeightMax: 100}
	s.running = slices.DeleteFunc(s.running, func(r *simRequest) bool {
		if r.end <= s.now {
			req.Results = append(req.Results, r.result)
		}
		return r.end <= s.now
	})

	if !s.signaled && len(req.GetResults()) == 0 {
		return
	}
	response := do[*internalv1.SyncPushResponse](s.namespace, req)
	s.signaled = response.GetMore()
	for _, m := range response.GetMessages() {
		s.start(m)
	}
	require.LessOrEqual(s.t, len(s.running), s.concurrency)
}

func (s *pushSim) jobOf(m *flotillav1.Message) *simJob {
	i, err := strconv.Atoi(string(m.GetBody()))
	require.NoError(s.t, err)
	return s.jobs[i]
}

func (s *pushSim) start(m *flotillav1.Message) {
	require.False(s.t, s.during("paused"))
	job := s.jobOf(m)
	r := &simRequest{job: job, status: job.status, start: s.now, end: s.now + simTick}
	switch {
	case s.during("refused"):
		r.status = simRefused
	case s.during("unavailable"):
		r.status = http.StatusServiceUnavailable
	case s.during("throttled") && len(s.running) >= 2:
		r.status = http.StatusTooManyRequests
	}

	attempt := &flotillav1.PushAttempt{MessageId: m.GetId(), Attempt: m.GetDeliveries(), Status: uint32(r.status), Outcome: pushThrottled}
	r.result = &internalv1.PushResult{Receipt: m.GetReceipt(), Version: s.version, Attempt: attempt}
	switch r.status {
	case http.StatusOK:
		attempt.Outcome = pushAcked
	case http.StatusInternalServerError:
		attempt.Outcome, r.result.DelayMs = pushFailed, uint64(job.retryAfter.Milliseconds())
	case simRefused:
		attempt.Outcome = pushUnreachable
	case simCrashed:
		attempt.Outcome = pushNoResponse
	case simHung:
		attempt.Outcome, r.end = pushNoResponse, s.now+simTimeout
	}
	attempt.Duration = durationpb.New(r.end - r.start)
	job.requests, s.requests, s.running = append(job.requests, r), append(s.requests, r), append(s.running, r)
}

func (j *simJob) last() *simRequest { return j.requests[len(j.requests)-1] }

// checkLatency checks that each good message is delivered promptly, unless the simulated incident or the resulting backlog delays it. A
// good message is one that the receiver normally accepts.
func (s *pushSim) checkLatency() {
	const most = 5 * time.Second
	recovered := simIncidentEnd
	for i, job := range s.jobs {
		switch {
		case job.status != http.StatusOK || job.blocked:
		case s.incident != "none" && job.sent > simIncidentStart-most && job.sent <= recovered:
			recovered = max(recovered, job.last().end)
		default:
			require.LessOrEqual(s.t, job.requests[0].start-job.sent, most, "job %d, sent at %v", i, job.sent)
		}
	}
	const probeMax, poisonProbes, backlog = 30 * time.Second, 20 * (time.Second + simTick), 5 * time.Second
	require.LessOrEqual(s.t, recovered-simIncidentEnd, probeMax+poisonProbes+backlog, "recovery")
}

// checkProbes checks the probe requests that the sender makes while it considers the receiver to be down. Probes must be at least a
// second apart, and must prefer messages that have not been tried yet.
func (s *pushSim) checkProbes() {
	if s.incident != "refused" && s.incident != "unavailable" {
		return
	}
	failed, down, previous := make(map[*simJob]bool), simIncidentEnd, time.Duration(0)
	for _, r := range s.requests {
		if r.start < simIncidentStart || r.start >= simIncidentEnd {
			continue
		}
		if failed[r.job] = true; r.status == simRefused || len(failed) > 20 {
			down = min(down, r.end)
		}
		if r.start >= down {
			require.GreaterOrEqual(s.t, r.start-previous, time.Second, "the interval before the probe at %v", r.start)
			untried := slices.ContainsFunc(s.jobs, func(j *simJob) bool { return j.sent <= r.start && j.requests[0].start > r.start })
			if untried && !s.fifo && r.job.requests[0].status != simRefused {
				require.Equal(s.t, r.job.requests[0].start, r.start, "a probe must prefer an untried message")
			}
			previous = r.start
		}
	}
}

// checkOutcomes requires that messages which the receiver accepts succeed, that poison messages are dead-lettered on time, and that
// groups keep their order.
func (s *pushSim) checkOutcomes() {
	dead, finished := make(map[*simJob]bool), make(map[string]time.Duration)
	for _, m := range s.receive("q/dead", 100) {
		dead[s.jobOf(m)] = true
	}
	for i, job := range s.jobs {
		require.Equal(s.t, job.status != http.StatusOK, dead[job], "job %d", i)
		if s.fifo {
			require.GreaterOrEqual(s.t, job.requests[0].start, finished[job.group], "job %d", i)
			finished[job.group] = job.last().end
		}
		if dead[job] {
			s.checkRetryPeriod(job)
		} else {
			require.Equal(s.t, http.StatusOK, job.last().status, "job %d", i)
		}
	}
}

func (s *pushSim) checkRetryPeriod(job *simJob) {
	if s.deliveriesMax == 0 || job.status == http.StatusTooManyRequests {
		retried := job.last().end - job.requests[0].end
		if s.incident == "paused" {
			retried -= simIncidentEnd - simIncidentStart
		}
		require.GreaterOrEqual(s.t, retried, simPeriod, "dead-lettered too early")
	}
	// Check that the message was not retried beyond its retry period. The delays before the last retry, each at its shortest possible
	// length, must add up to less than that period. One delay is left out of the sum, because pausing the push target can cancel a delay.
	reached := slices.DeleteFunc(slices.Clone(job.requests), func(r *simRequest) bool { return r.status == simRefused })
	var waited time.Duration
	for i, r := range reached[:max(len(reached)-3, 0)] {
		if r.result.GetDelayMs() > 0 {
			waited += job.retryAfter
		} else {
			waited += min(time.Second<<min(i, 10), s.backoffMax) * 8 / 10
		}
	}
	require.Less(s.t, waited, simPeriod, "dead-lettered too late")
}
