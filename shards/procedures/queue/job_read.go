package queue

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// These limit what one page of jobs reads, including the messages that are untracked or in another state.
const (
	pageCandidatesMax = 5000
	pageReadBytesMax  = 16 << 20
)

const pageTokenBytesMax = 256

func declareGetJob(number uint8) procedure.Declaration[*flotillav1.GetJobRequest] {
	return procedure.Declaration[*flotillav1.GetJobRequest]{
		Number: number, Inspects: true,
		Access: func(req *flotillav1.GetJobRequest) []procedure.Access {
			if req.GetHandle() != "" {
				return []procedure.Access{procedure.On(sends, req.GetQueue())}
			}
			return []procedure.Access{procedure.On(receives, req.GetQueue())}
		},
		Check: func(req *flotillav1.GetJobRequest) error {
			return cmp.Or(
				checkNamed(req),
				procedure.Require((req.GetId() == 0) != (req.GetHandle() == ""), "id", "or handle must be set, but not both"),
				procedure.Require(requestedJob(req) != 0, "handle", "must be a handle that a send returned"),
				procedure.CheckDuration("wait", req.GetWait(), 0, awaitMax),
			)
		},
	}
}

func requestedJob(req *flotillav1.GetJobRequest) uint64 {
	return cmp.Or(req.GetId(), idOfHandle(req.GetHandle()))
}

func getJob(rows procedure.Rows, req *flotillav1.GetJobRequest) (response *flotillav1.GetJobResponse, ready bool, err error) {
	j := openQueue(rows, req.GetQueue()).findJob(requestedJob(req))
	if j == nil || req.GetHandle() != "" && !j.hasHandle(req.GetHandle()) {
		return nil, false, ErrJobNotFound
	}
	return &flotillav1.GetJobResponse{Job: j.describe()}, isFinished(j.GetState()), nil
}

// findJob returns a job that was sent to this queue or is held by it, or nil. The caller must not store the record.
func (q *queue) findJob(id uint64) *job {
	if id == 0 {
		return nil
	}
	if j := liveJob(q.rows, id); j != nil {
		holder := q
		if j.currentQueue() != q.name {
			if j.GetQueue() != q.name {
				return nil
			}
			holder = openQueue(q.rows, j.currentQueue())
		}
		if holder.GetLife() != j.GetLife() { // the purge has not reached the message yet (Q4)
			j.end(jobEnd{event: eventPurged}, 0)
			j.Reason, j.Cause = reason{j.GetReason(), j.GetCause()}.sentence(), noCause // a gateway at level 12 knows no codes
		} else if j.GetState() == jobReady && holder.GetSettings().GetFifo() {
			holder.addGroupState(j)
		}
		return j
	}
	for state := jobDone; state <= jobExpired; state++ {
		if record := procedure.ReadRow[internalv1.JobRecord](q.rows, finishedKey(q.name, state, id)); record != nil {
			record.Queue = q.name
			return &job{id: id, JobRecord: record}
		}
	}
	return nil
}

// addGroupState shows whether a ready job is waiting for a retry, or its group has stopped. A FIFO queue stores both in the lane.
func (q *queue) addGroupState(j *job) {
	id, place := laneAndPlace(j.GetLocation())
	l := procedure.ReadRow[internalv1.QueueLane](q.rows, q.laneKey(id))
	switch {
	case l.GetStopped():
		j.Reason = "its group is stopped until it is resumed"
	case l.GetHeldUntilMs() != 0 && place == (&lane{QueueLane: l}).next():
		if j.State = jobDelayed; l.GetHeldByCalendar() {
			j.retryMS = l.GetHeldUntilMs()
		}
	}
}

func (j *job) describe() *flotillav1.Job {
	described := &flotillav1.Job{
		Id: j.id, Queue: j.GetQueue(), State: j.GetState(), Attempts: j.GetAttempts(), Failures: j.GetFailures(),
		SentAt: timeIfSet(j.GetSentMs()), StartedAt: timeIfSet(j.GetStartedMs()), FinishedAt: timeIfSet(j.GetFinishedMs()),
		Progress: j.GetProgress(), Result: j.GetResult(), Reason: j.GetReason(), Cause: j.GetCause(), ReplacedBy: j.GetReplacedBy(),
		DueAt: timeIfSet(j.retryMS), Summary: j.GetSummary(),
	}
	if j.GetLife() != 0 {
		described.CurrentQueue = j.currentQueue()
	}
	if at := j.GetLocation(); j.GetState() == jobDelayed && at[0] == momentRows {
		described.DueAt = procedure.Time(binary.BigEndian.Uint64(at[1:]))
	}
	return described
}

func timeIfSet(unixMS uint64) *timestamppb.Timestamp {
	if unixMS == 0 {
		return nil
	}
	return procedure.Time(unixMS)
}

// A jobCursor is a position in a list of jobs: the index of a key prefix (see jobPrefixes), the lowest number of a message within
// a delivery, and the rest of the row's key. A page token is its base64 encoding.
type jobCursor struct {
	prefix, number byte
	key            []byte
}

func (c jobCursor) token() string {
	return base64.RawURLEncoding.EncodeToString(append([]byte{c.prefix, c.number}, c.key...))
}

func parseCursor(token string) (c jobCursor, ok bool) {
	if token == "" || len(token) > pageTokenBytesMax {
		return c, token == ""
	}
	raw, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil || len(raw) < 2 {
		return c, false
	}
	return jobCursor{raw[0], raw[1], raw[2:]}, true
}

func checkListJobs(req *flotillav1.ListJobsRequest) error {
	_, valid := parseCursor(req.GetPageToken())
	return cmp.Or(
		checkNamed(req),
		procedure.Require(req.GetState() >= jobDelayed && req.GetState() <= jobExpired, "state", "must be delayed, ready, running, done, dead, canceled or expired"),
		procedure.CheckSize("list_jobs_max", int(req.GetLimit()), listMax, "paginate with page_token"),
		procedure.Require(valid, "page_token", "must be the next_page_token of an earlier response"),
	)
}

// jobPrefixes returns the prefixes of the rows through which the jobs in a state are found. Unfinished jobs have no index, which
// would cost two more writes for each change of state.
func (q *queue) jobPrefixes(state flotillav1.JobState) [][]byte {
	switch {
	case isFinished(state):
		return [][]byte{finishedPrefix(q.name, state)}
	case !q.GetHasJobs():
		return nil
	case state == jobRunning:
		return [][]byte{q.key(deliveryRows, 0)}
	case state == jobReady && q.GetReady() > 0:
		return [][]byte{q.key(messageRows, 0)}
	case state == jobDelayed && q.GetSettings().GetFifo(): // a job that waits for a retry is the first in its lane
		return [][]byte{q.key(momentRows, 0), q.key(deliveryRows, 0), q.key(laneRows, 0)}
	case state == jobDelayed && q.GetDelayed() > 0: // an after_lease message is in a delivery
		return [][]byte{q.key(momentRows, 0), q.key(deliveryRows, 0)}
	}
	return nil
}

// candidates returns the messages to which a row under one of the jobPrefixes refers, and the size of any further row that it has
// read. Only their Job and Number are of use.
func (q *queue) candidates(prefix, key, row []byte) (_ []*internalv1.QueueDelivered, readBytes int) {
	switch name := key[len(prefix):]; {
	case prefix[0] == finishedRows:
		return []*internalv1.QueueDelivered{{Job: ^binary.BigEndian.Uint64(name)}}, 0
	case prefix[len(prefix)-1] == deliveryRows:
		return procedure.DecodeRow[internalv1.QueueDelivery](row).GetMessages(), 0
	case prefix[len(prefix)-1] == laneRows:
		l := &lane{id: laneID{uint32(name[0]), string(name[1:])}, QueueLane: procedure.DecodeRow[internalv1.QueueLane](row)}
		var first []byte
		if l.GetHeldUntilMs() != 0 && l.ready() > 0 {
			first, _ = q.rows.Row(q.messageKey(l.id, l.next()))
		}
		return []*internalv1.QueueDelivered{{Job: idOf(first)}}, len(first)
	}
	return []*internalv1.QueueDelivered{{Job: idOf(row)}}, 0
}

func listJobs(rows procedure.Rows, req *flotillav1.ListJobsRequest) (*flotillav1.ListJobsResponse, error) {
	q, response := openQueue(rows, req.GetQueue()), &flotillav1.ListJobsResponse{}
	from, _ := parseCursor(req.GetPageToken())
	prefixes, limit := q.jobPrefixes(req.GetState()), cmp.Or(int(req.GetLimit()), listMax)
	seen, size := 0, 0
	for ; int(from.prefix) < len(prefixes); from = (jobCursor{prefix: from.prefix + 1}) {
		prefix := prefixes[from.prefix]
		for key, row := range rows.Visit(slices.Concat(prefix, from.key), tenancy.KeysWith(prefix).End) {
			at := jobCursor{prefix: from.prefix, key: slices.Clone(key[len(prefix):])}
			candidates, readBytes := q.candidates(prefix, key, row)
			size += len(row) + readBytes
			for _, m := range candidates {
				if at.number = byte(m.GetNumber()); at.number < from.number && slices.Equal(at.key, from.key) {
					continue
				}
				if seen++; len(response.GetJobs()) == limit || seen > pageCandidatesMax || size > pageReadBytesMax {
					response.NextPageToken = at.token()
					return response, nil
				}
				if j := q.findJob(m.GetJob()); j != nil && j.GetState() == req.GetState() {
					j.Result = nil
					response.Jobs = append(response.Jobs, j.describe())
				}
			}
		}
	}
	return response, nil
}
