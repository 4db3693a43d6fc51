package scrape

import (
	"bytes"
	"cmp"
	"strings"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	queues "github.com/flotillakv/flotilla/shards/procedures/queue"
)

// ContentType is the response format.
const ContentType = "text/plain; version=" + expfmt.TextVersion + "; charset=utf-8"

// text writes a report. The label of a namespace is "ns", because Prometheus in Kubernetes sets "namespace" itself.
func (r *report) text() []byte {
	w := &writer{tenant: string(r.tenant)}
	w.begin("flotilla_tenant_metrics_incomplete", "1 if this response is incomplete, because there are too many namespaces or queues or a namespace did not respond.")
	w.add(flag(r.tooManyNamespaces), "reason", "namespaces")
	w.add(flag(r.tooManyQueues), "reason", "queues")
	w.add(flag(r.unavailable), "reason", "unanswered")
	if r.whole {
		r.writeTenant(w)
		r.writeQuotas(w)
	}
	r.writeNamespaces(w)
	r.writeQueues(w)
	r.writeTargets(w)
	r.writeTriggers(w)
	w.flush()
	return w.out.Bytes()
}

func (r *report) writeTenant(w *writer) {
	one := func(name, help string, value uint64) {
		w.begin("flotilla_tenant_"+name, help)
		w.add(float64(value))
	}
	limit := func(name, help string, value int) {
		if value > 0 {
			one(name, help, uint64(value))
		}
	}
	limit("requests_per_second_max", "The limit requests_per_second.", r.limits.RequestsPerSecond)
	limit("bytes_per_second_max", "The limit bytes_per_second.", r.limits.BytesPerSecond)
	limit("namespaces_max", "The limit namespaces_max.", r.limits.NamespacesMax)
	if r.namespaceCount != nil {
		one("namespaces", "Namespaces of the tenant.", *r.namespaceCount)
	}
	if u := r.usage; u != nil {
		one("requests_total", "Requests that were admitted since midnight UTC.", u.GetRequests())
		one("read_units_total", "Read units since midnight UTC.", u.GetReadUnits())
		one("write_units_total", "Write units since midnight UTC.", u.GetWriteUnits())
		one("request_bytes_total", "Bytes of requests since midnight UTC.", u.GetBytesIn())
		one("answer_bytes_total", "Bytes of responses and events since midnight UTC.", u.GetBytesOut())
		one("watch_seconds_total", "Total seconds that watches were open since midnight UTC.", u.GetWatchSeconds())
		one("messages_total", "Messages that were sent or received since midnight UTC.", u.GetMessages())
	}
}

func (r *report) writeQuotas(w *writer) {
	limits := r.limits.Proto().ProtoReflect()
	fields := limits.Descriptor().Fields()
	w.begin("flotilla_tenant_quota_max", "The value of each limit that is not unlimited. For messages_max, that of the fullest queue.")
	for i := range fields.Len() {
		name := fields.Get(i).TextName()
		if most := cmp.Or(r.quota(name).GetMax(), limits.Get(fields.Get(i)).Uint()); most > 0 {
			w.add(float64(most), "limit", name)
		}
	}
	w.begin("flotilla_tenant_quota_used", "Usage of each limit: over the last minute, in the fullest namespace or queue, or on the node that responds.")
	for i := range fields.Len() {
		if entry := r.quota(fields.Get(i).TextName()); entry != nil {
			w.add(entry.GetUsed(), "limit", entry.GetLimit())
		}
	}
	w.begin("flotilla_tenant_quota_rejections", "Requests that each limit rejected in the last minute, on all nodes that respond.")
	for _, entry := range r.quotas {
		if entry == r.quota(entry.GetLimit()) {
			w.add(float64(entry.GetRejected()), "limit", entry.GetLimit())
		}
	}
}

func (r *report) writeNamespaces(w *writer) {
	each := func(name, help string, value func(*namespace) uint64) {
		w.begin("flotilla_namespace_"+name, help)
		for _, ns := range r.namespaces {
			if ns.size != nil {
				w.add(float64(value(ns)), "ns", ns.name)
			}
		}
	}
	limited := func(name, help string, limit int, value func(*namespace) uint64) {
		each(name, help, value)
		if limit > 0 {
			each(name+"_max", "The limit "+name+"_max.", func(*namespace) uint64 { return uint64(limit) })
		}
	}
	limited("keys", "Number of keys, including messages, locks and other objects that count as keys.", r.limits.KeysMax, func(ns *namespace) uint64 { return ns.size.GetKeys() })
	limited("stored_bytes", "Size of the keys and their latest values, including messages and other objects.", r.limits.StoredBytesMax, func(ns *namespace) uint64 { return ns.size.GetLiveBytes() })
}

func (r *report) writeQueues(w *writer) {
	type queue = *flotillav1.Queue
	// each begins a metric, and calls write for each queue with a function that adds a series of that queue.
	each := func(name, help string, write func(q queue, add func(value float64, labels ...string))) {
		w.begin("flotilla_queue_"+name, help)
		for _, ns := range r.namespaces {
			for _, q := range ns.queues {
				write(q, func(value float64, labels ...string) {
					w.add(value, append([]string{"ns", ns.name, "queue", q.GetName()}, labels...)...)
				})
			}
		}
	}
	one := func(name, help string, value func(queue) float64) {
		each(name, help, func(q queue, add func(float64, ...string)) { add(value(q)) })
	}
	count := func(name, help string, value func(*flotillav1.QueueCounts) uint64) {
		one(name+"_messages_total", help, func(q queue) float64 { return float64(value(q.GetCounts())) })
	}

	each("messages", "Messages in the queue, by state.", func(q queue, add func(float64, ...string)) {
		add(float64(q.GetReady()), "state", "ready")
		add(float64(q.GetInFlight()), "state", "in_flight")
		add(float64(q.GetDelayed()), "state", "delayed")
	})
	each("messages_max", "How many messages the queue can hold, by its own setting or the tenant's limit.", func(q queue, add func(float64, ...string)) {
		if most := r.capacity(q); most > 0 {
			add(float64(most))
		}
	})
	one("backlog_messages", "Messages that are ready or in flight. Use this for autoscaling.", func(q queue) float64 { return float64(q.GetReady() + q.GetInFlight()) })
	one("oldest_ready_age_seconds", "How long the oldest ready message has been ready, excluding its delay; 0 if there is none.", func(q queue) float64 {
		if q.GetOldestAt() == nil {
			return 0
		}
		return float64(max(r.now.Sub(q.GetOldestAt().AsTime()).Milliseconds(), 0)) / 1000
	})
	w.begin("flotilla_queue_dead_letters", "Messages in the queue's dead letter queue.")
	for _, ns := range r.namespaces {
		for _, q := range ns.queues {
			if queues.ShowsDead(r.permissions, ns.name, q) { // a hidden count is left out, so that it is not mistaken for 0
				w.add(float64(q.GetDead()), "ns", ns.name, "queue", q.GetName())
			}
		}
	}
	each("dead_letter_queue_info", "Names the queue's dead letter queue, if it has that setting.", func(q queue, add func(float64, ...string)) {
		if name := q.GetSettings().GetDeadLetterQueue(); name != "" {
			add(1, "dead_letter_queue", name)
		}
	})
	one("stopped_groups", "Groups that are blocked by a failed message.", func(q queue) float64 { return float64(q.GetStopped()) })
	one("paused", "1 while the whole queue is paused.", func(q queue) float64 { return flag(q.GetPause() != nil) })
	one("paused_groups", "Message groups that are paused.", func(q queue) float64 { return float64(q.GetPausedGroups()) })
	one("at_limit", "1 while in_flight_max or deliveries_per_second throttles deliveries.", func(q queue) float64 { return flag(q.GetAtLimit()) })
	count("sent", "Messages that were sent.", (*flotillav1.QueueCounts).GetSent)
	count("delivered", "Deliveries, including redeliveries.", (*flotillav1.QueueCounts).GetDelivered)
	count("acked", "Messages that were acknowledged.", (*flotillav1.QueueCounts).GetAcked)
	count("returned", "Deliveries that were nacked or timed out.", (*flotillav1.QueueCounts).GetReturned)
	count("dead", "Messages that became dead letters.", (*flotillav1.QueueCounts).GetDead)
	count("expired", "Messages that were removed when their retention ended.", (*flotillav1.QueueCounts).GetExpired)
	count("canceled", "Messages that were canceled.", (*flotillav1.QueueCounts).GetCanceled)
}

func (r *report) writeTargets(w *writer) {
	each := func(name, help string, value func(*target) float64) {
		w.begin("flotilla_queue_push_"+name, help)
		for _, ns := range r.namespaces {
			for _, q := range ns.queues {
				if status := ns.targets[q.GetName()]; status != nil {
					w.add(value(status), "ns", ns.name, "queue", q.GetName())
				}
			}
		}
	}
	each("target_down", "1 while the push target is unavailable or disabled, its credential is revoked, or a restore has lost its secrets.", func(s *target) float64 {
		return flag(s.down)
	})
	each("successes_total", "Successful requests to the push target.", func(s *target) float64 { return float64(s.GetSucceeded()) })
	each("failures_total", "Failed requests to the push target.", func(s *target) float64 { return float64(s.GetFailed()) })
}

func flag(set bool) float64 {
	if set {
		return 1
	}
	return 0
}

// writer writes one metric after the other. It leaves out a metric that has no series.
type writer struct {
	out    bytes.Buffer
	tenant string
	family *dto.MetricFamily // the current metric
}

// begin begins a metric: a counter if its name ends in _total, otherwise a gauge.
func (w *writer) begin(name, help string) {
	w.flush()
	w.family = &dto.MetricFamily{Name: &name, Help: &help, Type: dto.MetricType_GAUGE.Enum()}
	if strings.HasSuffix(name, "_total") {
		w.family.Type = dto.MetricType_COUNTER.Enum()
	}
}

// add adds a series to the current metric. labels are pairs of a name and a value.
func (w *writer) add(value float64, labels ...string) {
	labels = append([]string{"tenant", w.tenant}, labels...)
	series := &dto.Metric{Label: make([]*dto.LabelPair, len(labels)/2)}
	for i := range series.GetLabel() {
		series.Label[i] = &dto.LabelPair{Name: &labels[2*i], Value: &labels[2*i+1]}
	}
	if w.family.GetType() == dto.MetricType_COUNTER {
		series.Counter = &dto.Counter{Value: &value}
	} else {
		series.Gauge = &dto.Gauge{Value: &value}
	}
	w.family.Metric = append(w.family.Metric, series)
}

// flush writes the current metric.
func (w *writer) flush() {
	if len(w.family.GetMetric()) > 0 {
		_, _ = expfmt.MetricFamilyToText(&w.out, w.family) // the metric is well-formed, and a bytes.Buffer never fails
	}
}
