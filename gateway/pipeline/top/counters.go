package top

import (
	"strings"
	"time"
	"unique"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

const (
	// windowSeconds is the period of the averages. It overlaps one more bucket than it contains.
	windowSeconds = 60
	bucketSeconds = 10
	buckets       = windowSeconds/bucketSeconds + 1
	// currentSeconds is the number of whole seconds in the current request rate.
	currentSeconds = 5
	// limitsMax is the number of limits and failure reasons that a row names. Further ones are listed under otherLimit, and have
	// the last two slots.
	limitsMax  = 4
	otherLimit = "other"
	slots      = limitsMax + 2
	// failurePrefix distinguishes the reason of a failure from the name of a limit.
	failurePrefix = "!"
	// workPerRequest is the work that weighs as much as a request, when choosing the rows and tenants to keep.
	workPerRequest = 8
)

// amounts is the traffic of a sample or a bucket. Latencies are in seconds.
type amounts struct {
	requests, bytes, work         float32
	timed, latencySum, latencyMax float32
}

// A sample is an event, multiplied by the number of events that it represents.
type sample struct {
	amounts
	second   int32
	weight   float32
	rejected float32
	limit    unique.Handle[string]
}

func sampleOf(e *Event, weight int, at time.Duration) sample {
	w := float32(weight)
	s := sample{second: secondOf(at), weight: w}
	s.requests, s.bytes, s.work = w*float32(e.Requests), w*float32(e.Bytes), w*float32(e.Work)
	if e.Limit != "" {
		s.limit, s.rejected = unique.Make(e.Limit), max(s.requests, w)
		return s
	}
	if e.Failure != "" {
		s.limit, s.rejected = unique.Make(failurePrefix+e.Failure), max(s.requests, w)
	}
	if e.Timed {
		latency := float32(e.Latency.Seconds())
		s.timed, s.latencySum, s.latencyMax = w, w*latency, latency
	}
	return s
}

func secondOf(at time.Duration) int32 { return int32(at / time.Second) }

// counters holds the last minute of one row in ring buffers.
type counters struct {
	second   int32 // the newest second in the rings
	current  [currentSeconds + 1]float32
	buckets  [buckets]amounts
	limits   [limitsMax]unique.Handle[string]
	rejected [slots][buckets]float32
}

func (c *counters) add(s *sample) {
	c.advance(s.second)
	c.current[c.second%(currentSeconds+1)] += s.requests
	i := c.second / bucketSeconds % buckets
	b := &c.buckets[i]
	b.requests += s.requests
	b.bytes += s.bytes
	b.work += s.work
	b.timed += s.timed
	b.latencySum += s.latencySum
	b.latencyMax = max(b.latencyMax, s.latencyMax)
	if s.rejected > 0 {
		c.rejected[c.slotOf(s.limit)][i] += s.rejected
	}
}

// advance clears the expired parts of the rings. It ignores an earlier second, because callers read the clock before they lock.
func (c *counters) advance(second int32) {
	if second <= c.second {
		return
	}
	for s := max(c.second+1, second-currentSeconds); s <= second; s++ {
		c.current[s%(currentSeconds+1)] = 0
	}
	newest := second / bucketSeconds
	for b := max(c.second/bucketSeconds, newest-buckets) + 1; b <= newest; b++ {
		c.buckets[b%buckets] = amounts{}
		for slot := range c.rejected {
			c.rejected[slot][b%buckets] = 0
		}
	}
	c.second = second
}

func (c *counters) slotOf(limit unique.Handle[string]) int {
	for slot, named := range c.limits {
		if named == limit {
			return slot
		}
	}
	for slot := range c.limits {
		if c.rejected[slot] == [buckets]float32{} {
			c.limits[slot] = limit
			return slot
		}
	}
	if strings.HasPrefix(limit.Value(), failurePrefix) {
		return limitsMax + 1
	}
	return limitsMax
}

// figures are the rates of a row, per second.
type figures struct {
	current, requests, bytes, work float64
	timed, latencySum, latencyMax  float64
	rejected                       [slots]float64
	limits                         [limitsMax]unique.Handle[string]
}

// read returns the rates at a time. It multiplies the averages by scale.
func (c *counters) read(at time.Duration, scale float64) figures {
	c.advance(secondOf(at))
	at = max(at, time.Duration(c.second)*time.Second)
	f := figures{limits: c.limits}
	for _, requests := range c.current {
		f.current += float64(requests)
	}
	f.current /= currentWindow(at)
	oldest := int(c.second/bucketSeconds+1) % buckets
	for i := range c.buckets {
		b, share := &c.buckets[i], scale/windowSeconds
		if i == oldest { // only a part of it is inside the window
			share *= 1 - (at%(bucketSeconds*time.Second)).Seconds()/bucketSeconds
		}
		f.requests += share * float64(b.requests)
		f.bytes += share * float64(b.bytes)
		f.work += share * float64(b.work)
		f.timed += share * float64(b.timed)
		f.latencySum += share * float64(b.latencySum)
		f.latencyMax = max(f.latencyMax, float64(b.latencyMax))
		for slot := range c.rejected {
			f.rejected[slot] += share * float64(c.rejected[slot][i])
		}
	}
	return f
}

// currentWindow returns the seconds that the current rate covers.
func currentWindow(at time.Duration) float64 { return currentSeconds + (at % time.Second).Seconds() }

// load combines requests and work. It is 0 only if the row is idle.
func (f *figures) load() float64 {
	return max(f.requests, f.rejections()) + f.work/workPerRequest
}

// rejections includes the failures.
func (f *figures) rejections() (sum float64) {
	for _, rate := range f.rejected {
		sum += rate
	}
	return sum
}

// addTo adds the figures to an entry.
func (f *figures) addTo(entry *internalv1.TopEntry) {
	row := entry.GetRow()
	row.CurrentRequestsPerSecond += f.current
	row.RequestsPerSecond += f.requests
	row.BytesPerSecond += f.bytes
	row.WorkPerSecond += f.work
	row.LatencyMaxSeconds = max(row.GetLatencyMaxSeconds(), f.latencyMax)
	if f.timed > 0 {
		sum := row.GetLatencyMeanSeconds()*entry.GetTimed() + f.latencySum*windowSeconds
		entry.Timed += f.timed * windowSeconds
		row.LatencyMeanSeconds = sum / entry.GetTimed()
	}
	for slot, rate := range f.rejected {
		switch {
		case rate == 0:
		case slot == limitsMax:
			addRate(&row.RejectedPerSecond, otherLimit, rate)
		case slot > limitsMax:
			addRate(&row.FailedPerSecond, otherLimit, rate)
		case strings.HasPrefix(f.limits[slot].Value(), failurePrefix):
			addRate(&row.FailedPerSecond, f.limits[slot].Value()[len(failurePrefix):], rate)
		default:
			addRate(&row.RejectedPerSecond, f.limits[slot].Value(), rate)
		}
	}
}

func addRate(rates *map[string]float64, name string, rate float64) {
	if *rates == nil {
		*rates = make(map[string]float64)
	}
	(*rates)[name] += rate
}
