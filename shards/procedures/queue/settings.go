package queue

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// These are the defaults and the bounds of the queue settings. Rates are in deliveries per second.
const (
	visibilityDefault  = 30 * time.Second
	dedupWindowDefault = 5 * time.Minute
	dedupWindowMax     = 24 * time.Hour
	retentionMin       = time.Minute
	retentionMax       = 365 * 24 * time.Hour
	jobRetentionMax    = 30 * 24 * time.Hour
	deliveriesMax      = 1000
	inFlightMax        = 1_000_000
	rateMin            = 1. / (24 * 3600)
	rateMax            = 100_000
)

// originalSettings is the number of the last field of QueueSettings that every client knows. See procedure.MergeSettings.
const originalSettings = 14

// setAccess returns the extra permission that changing the settings needs: the caller must be allowed to send to the dead-letter
// queue that the settings name.
func setAccess(req *flotillav1.SetQueueRequest) []procedure.Access {
	if letters := req.GetSettings().GetDeadLetterQueue(); letters != "" {
		return []procedure.Access{procedure.On(sends, letters)}
	}
	return nil
}

// checkSet validates the settings that exist at every feature level.
func checkSet(req *flotillav1.SetQueueRequest) error {
	settings := req.GetSettings()
	letters, most := settings.GetDeadLetterQueue(), settings.GetDeliveriesMax()
	return cmp.Or(
		checkNamed(req),
		procedure.CheckDuration("settings.visibility", settings.GetVisibility(), 0, visibilityMax),
		procedure.CheckDuration("settings.retention", settings.GetRetention(), retentionMin, retentionMax),
		procedure.CheckDuration("settings.delay", settings.GetDelay(), 0, delayMax),
		procedure.CheckDuration("settings.dedup_window", settings.GetDedupWindow(), time.Second, dedupWindowMax),
		procedure.Require(most <= deliveriesMax, "settings.deliveries_max", "must be 1 to %d, or 0 for no limit", deliveriesMax),
		procedure.Require(most == 0 || letters != "",
			"settings.dead_letter_queue", "must be set with deliveries_max: it receives the messages that reach the limit"),
		procedure.Require(letters != req.GetQueue(), "settings.dead_letter_queue", "must be another queue, or dead letters would be redelivered forever"),
		procedure.Require(!settings.GetStops() || settings.GetFifo(), "settings.stops", "requires a FIFO queue: also set fifo"),
		procedure.Require(!settings.GetStops() || most > 0, "settings.stops", "requires deliveries_max: a group stops when a message reaches that limit"),
		checkNameLength(letters),
	)
}

const notForFIFO = "does not apply to FIFO queues, which have one message in flight per group"

func checkInFlightMax(field string, most uint32) error {
	return procedure.Require(most <= inFlightMax, field, "must be 1 to %d, or 0 for no limit", inFlightMax)
}

func checkRate(field string, perSecond float64) error {
	return procedure.Require(perSecond == 0 || perSecond >= rateMin && perSecond <= rateMax, field,
		"must be from 0.0000116 (one per day) to %d, or 0 for no limit", rateMax)
}

// checkLimits validates the delivery limits.
func checkLimits(s *flotillav1.QueueSettings) error {
	all, each := s.GetInFlightMax(), s.GetGroupInFlightMax()
	rateOfAll, rateOfEach := s.GetDeliveriesPerSecond(), s.GetGroupDeliveriesPerSecond()
	return cmp.Or(
		checkInFlightMax("settings.in_flight_max", all),
		checkInFlightMax("settings.group_in_flight_max", each),
		checkRate("settings.deliveries_per_second", rateOfAll),
		checkRate("settings.group_deliveries_per_second", rateOfEach),
		procedure.Require(each == 0 || !s.GetFifo(), "settings.group_in_flight_max", notForFIFO),
		procedure.Require(all == 0 || each <= all, "settings.group_in_flight_max", "must not exceed in_flight_max, the limit for all groups together: lower or omit it"),
		procedure.Require(rateOfAll == 0 || rateOfEach <= rateOfAll, "settings.group_deliveries_per_second",
			"must not exceed deliveries_per_second, the limit for all groups together: lower or omit it"),
	)
}

// CheckNewQueue returns the error that a request would get if its queue did not exist. It lets a client validate settings offline.
func CheckNewQueue(req *flotillav1.SetQueueRequest) error {
	return cmp.Or(checkSet(req), checkLimits(req.GetSettings()), checkTracking(req), checkAttemptTimeout(req.GetSettings()),
		checkNotes(req.GetNotes().GetNotes()))
}

func checkTracking(req *flotillav1.SetQueueRequest) error {
	if !setsTracking(req) {
		return nil
	}
	return procedure.CheckDuration("settings.job_retention", req.GetSettings().GetJobRetention(), retentionMin, jobRetentionMax)
}

func set(tx procedure.Tx, req *flotillav1.SetQueueRequest) (*flotillav1.SetQueueResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	versioned := !predatesVersions(tx)
	if versioned && req.IfVersion != nil && req.GetIfVersion() != q.version() {
		return nil, q.otherVersion()
	}

	req, err := q.withKeptSettings(req)
	if err != nil {
		return nil, err
	}
	before, wanted := q.GetSettings(), req.GetSettings()
	if q.messages() > 0 && (before.GetFifo() != wanted.GetFifo() || wanted.GetFifo() && ms(before.GetDelay()) != ms(wanted.GetDelay())) {
		return nil, ErrNotEmpty
	}
	if !predatesLimits(tx) {
		if err := checkLimits(wanted); err != nil {
			return nil, err
		}
	}
	if !predatesAttemptTimeouts(tx) {
		if err := checkAttemptTimeout(wanted); err != nil {
			return nil, err
		}
	}

	if q.HandleKey = nil; setsTracking(req) && !predatesJobs(tx) {
		if err := checkTracking(req); err != nil {
			return nil, err
		}
		q.HandleKey = req.GetHandleKey()
	}

	if versioned {
		if err := q.nextVersion(req.GetNotes()); err != nil {
			return nil, err
		}
	}

	q.change()
	limits := q.groupBounds()
	if q.Settings = req.GetSettings(); q.groupBounds() != limits && q.GetReady() > 0 {
		q.relist()
	}
	s.save()
	return &flotillav1.SetQueueResponse{}, nil
}

// withKeptSettings returns a request that also has the stored settings which the given request does not change.
func (q *queue) withKeptSettings(req *flotillav1.SetQueueRequest) (*flotillav1.SetQueueRequest, error) {
	if procedure.PredatesMergedSettings(q.tx) || q.GetSettings() == nil {
		return req, nil
	}
	merged := proto.CloneOf(req)
	merged.Settings = procedure.MergeSettings(q.tx, q.effectiveSettings(), req.GetSettings(), req.GetUpdateFields(), originalSettings)
	if len(merged.GetHandleKey()) == 0 {
		merged.HandleKey = q.GetHandleKey()
	}
	authorized := merged.GetSettings().GetDeadLetterQueue() == req.GetSettings().GetDeadLetterQueue() // see setAccess
	return merged, cmp.Or(
		procedure.Require(authorized, "settings.dead_letter_queue", "must have its current value unless update_fields lists it"),
		checkSet(merged),
	)
}

// visibilityMS returns the requested visibility timeout, or the queue's default.
func (q *queue) visibilityMS(requested *durationpb.Duration) uint64 {
	if requested != nil {
		return ms(requested)
	}
	return cmp.Or(ms(q.GetSettings().GetVisibility()), uint64(visibilityDefault.Milliseconds()))
}

func (q *queue) dedupWindowMS() uint64 {
	return cmp.Or(ms(q.GetSettings().GetDedupWindow()), uint64(dedupWindowDefault.Milliseconds()))
}

// orderedDelayMS returns the delay of a FIFO queue. It applies to every incoming message, which preserves their order.
func (q *queue) orderedDelayMS() uint64 {
	if !q.GetSettings().GetFifo() {
		return 0
	}
	return ms(q.GetSettings().GetDelay())
}

// effectiveSettings omits a job_retention that an older version stored as an unknown field. That did not turn tracking on, and a
// tool that compares settings must see that it has to set them again.
func (q *queue) effectiveSettings() *flotillav1.QueueSettings {
	settings := procedure.OrNew(q.GetSettings())
	if settings.GetJobRetention() != nil && len(q.GetHandleKey()) == 0 {
		settings = proto.CloneOf(settings)
		settings.JobRetention = nil
	}
	return settings
}
