package schedule

import (
	"cmp"
	"math"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/flotillakv/flotilla/internal/textfile/bom"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// times computes a schedule's due times.
type times struct {
	spec *cron.SpecSchedule
	// rare is true if a day must match both the day of month and the day of week. Matches can then be many years apart.
	rare    bool
	offsets []*flotillav1.ZoneOffset
	// everyMS is the interval of a schedule that repeats at a fixed interval. madeMS is the time from which the intervals are
	// counted.
	everyMS, madeMS uint64
	atMS            uint64
	endsMS          uint64 // 0 if the schedule never ends
	// tx is charged for searching the calendar. It is nil in a read.
	tx procedure.Tx
}

// allHours is the hour bitmask of a cron expression that matches every hour.
const allHours = 1<<24 - 1

// star is the bit with which the cron library marks a day field that was written as *. If the day of month or the day of week has
// this bit, a date must match both fields. Otherwise, it only has to match one of them.
const star = 1 << 63

// timesOf parses a schedule's timing settings.
func timesOf(state *internalv1.ScheduleState) (*times, error) {
	s := state.GetSchedule()
	t := &times{offsets: s.GetOffsets(), madeMS: state.GetMadeMs()}
	if s.GetEndsAt() != nil {
		t.endsMS = uint64(max(1, s.GetEndsAt().AsTime().UnixMilli()))
	}
	switch when := s.GetWhen().(type) {
	case *flotillav1.Schedule_Cron:
		spec, err := parseCron(when.Cron)
		if err == nil && state.GetStepsAreStars() && steppedStar(when.Cron) {
			spec.Dom |= star
			t.rare = true
		}
		t.spec = spec
		return t, err
	case *flotillav1.Schedule_Every:
		t.everyMS = uint64(when.Every.AsDuration().Milliseconds())
	case *flotillav1.Schedule_At:
		t.atMS = uint64(max(1, when.At.AsTime().UnixMilli()))
	}
	return t, nil
}

// parseCron parses a cron expression.
func parseCron(line string) (*cron.SpecSchedule, error) {
	line = strings.Join(strings.Fields(bom.DecodeString(line)), " ")
	if strings.Contains(line, "TZ=") {
		return nil, &mvcc.InvalidError{Field: "schedule.cron", Message: "must not contain a time zone: use `zone`"}
	}
	line = sundays(line)
	parser := cron.NewParser(cron.SecondOptional | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor)
	parsed, err := parser.Parse(line)
	if err != nil {
		return nil, &mvcc.InvalidError{Field: "schedule.cron", Message: "is invalid: expected minute, hour, day of month, month and day of week (0 is Sunday, 6 Saturday): " + err.Error()}
	}
	spec, ok := parsed.(*cron.SpecSchedule)
	if !ok {
		return nil, &mvcc.InvalidError{Field: "schedule.cron", Message: "is an interval: use `every`"}
	}
	return spec, nil
}

// steppedStar reports whether the day of month or day of week field starts with a star. Traditional cron treats any such field
// as a star, including */2.
func steppedStar(line string) bool {
	fields := strings.Fields(bom.DecodeString(line))
	return len(fields) >= 5 && (fields[len(fields)-3][0] == '*' || fields[len(fields)-1][0] == '*')
}

// sundays rewrites day of week 7 as 0, because the cron library accepts only 0 for Sunday.
func sundays(line string) string {
	fields := strings.Fields(line)
	if len(fields) < 5 {
		return line
	}
	days := strings.Split(fields[len(fields)-1], ",")
	for i, day := range days {
		span, every, _ := strings.Cut(day, "/")
		first, last, ranged := strings.Cut(span, "-")
		step, notNumber := strconv.Atoi(cmp.Or(every, "1"))
		from, notDay := strconv.Atoi(first)
		switch {
		case span == "7" && every == "":
			days[i] = "0"
		case ranged && last == "7" && notNumber == nil && notDay == nil && step > 0 && from >= 0 && from <= 7:
			var each []string
			for ; from <= 7; from += step {
				each = append(each, strconv.Itoa(from%7))
			}
			days[i] = strings.Join(each, ",")
		}
	}
	fields[len(fields)-1] = strings.Join(days, ",")
	return strings.Join(fields, " ")
}

// after returns the first due time after ms, or 0 if there is none.
func (t *times) after(ms uint64) uint64 {
	next := uint64(0)
	switch {
	case t.spec != nil:
		if at := t.cronAfter(int64(ms / 1000)); at > 0 {
			next = uint64(at) * 1000
		}
	case t.everyMS > 0:
		passed := uint64(0)
		if ms > t.madeMS {
			passed = (ms - t.madeMS) / t.everyMS
		}
		next = t.madeMS + (passed+1)*t.everyMS
	case t.atMS > ms:
		next = t.atMS
	}
	if t.endsMS != 0 && next > t.endsMS {
		return 0
	}
	return next
}

// last returns the latest due time in the range [from, until]. The start of the range must itself be a due time.
func (t *times) last(from, until uint64) uint64 {
	// Use a binary search, because the range can contain millions of due times.
	for from < until {
		middle := from + (until-from)/2
		if next := t.after(middle); next != 0 && next <= until {
			from = next
		} else {
			until = middle
		}
	}
	return from
}

// cronAfter returns the first due time of a cron schedule after the given time, or 0 if there is none. Both times are in Unix
// seconds.
func (t *times) cronAfter(after int64) int64 {
	if t.spec.Hour&allHours == allHours {
		return t.keepPace(after)
	}
	// Search in local time. If the UTC offset has changed recently, start the search earlier, so that it also finds a local time
	// that the change skipped. A local time that occurs twice because of a change is due only the first time.
	i := t.zoneAt(after)
	wall := after + t.offset(i)
	if i > 0 && after-t.offsets[i].GetFrom() < dayOfChange {
		wall -= dayOfChange
	}
	for {
		if wall = t.nextOnWall(wall); wall == 0 {
			return 0
		}
		if at := t.atWall(wall); at > after {
			return at
		}
		// Skip the other local times that have passed, because an expression can match every second of them.
		wall += int64(sort.Search(2*dayOfChange, func(ahead int) bool { return t.atWall(wall+int64(ahead)+1) > after }))
	}
}

// dayOfChange is three hours, in seconds. If cronAfter starts within that time after a change of the UTC offset, it also
// considers local times from before the change.
const dayOfChange = 3 * 60 * 60

// keepPace returns the next instant whose local time matches the cron expression. Unlike the search in cronAfter, it does not
// adjust for local times that a change of the UTC offset skips or repeats. An hourly schedule therefore keeps its interval across
// such a change.
func (t *times) keepPace(after int64) int64 {
	for i := t.zoneAt(after); ; i++ {
		wall := t.nextOnWall(after + t.offset(i))
		if wall == 0 {
			return 0
		}
		if at := wall - t.offset(i); at < t.end(i) {
			return at
		}
		after = t.end(i) - 1
	}
}

// nextOnWall returns the next local time that matches the expression, ignoring offset changes. It returns 0 if there is none.
func (t *times) nextOnWall(wall int64) int64 {
	from := time.Unix(wall, 0).UTC()
	next := t.spec.Next(from)
	for looked := 0; next.IsZero() && t.rare && looked < yearsMax; looked += yearsLooked {
		from = from.AddDate(yearsLooked, 0, 0)
		next = t.spec.Next(from)
	}
	if next.IsZero() {
		t.charge(from.AddDate(yearsLooked, 0, 0).Unix() - wall)
		return 0
	}
	t.charge(next.Unix() - wall)
	return next.Unix()
}

// charge counts the work of a search that has covered the given number of seconds.
func (t *times) charge(seconds int64) {
	const searchUnits, secondsPerUnit = 2, 32 * 24 * 3600
	if t.tx != nil {
		t.tx.Charge(searchUnits + int(seconds/secondsPerUnit))
	}
}

const (
	// yearsLooked is how far ahead the cron library searches. yearsMax is the longest possible gap between two matches:
	// February 29 falls on the same day of the week again after at most 40 years.
	yearsLooked = 5
	yearsMax    = 40
)

// atWall returns the instant at which the local clock first shows the given time, or jumps past it.
func (t *times) atWall(wall int64) int64 {
	for i := 0; ; i++ {
		if at := wall - t.offset(i); at < t.end(i) {
			return max(at, t.from(i))
		}
	}
}

// zoneAt returns the index of the offset that applies at an instant.
func (t *times) zoneAt(at int64) int {
	i := 0
	for at >= t.end(i) {
		i++
	}
	return i
}

func (t *times) offset(i int) int64 {
	if len(t.offsets) == 0 {
		return 0
	}
	return int64(t.offsets[i].GetOffset())
}

// from returns the Unix time at which the i-th UTC offset of the schedule's time zone starts to apply. The first offset has no
// start.
func (t *times) from(i int) int64 {
	if i == 0 {
		return math.MinInt64
	}
	return t.offsets[i].GetFrom()
}

// end returns the Unix time at which the i-th UTC offset of the schedule's time zone stops applying. The last offset has no
// end.
func (t *times) end(i int) int64 {
	if i+1 >= len(t.offsets) {
		return math.MaxInt64
	}
	return t.offsets[i+1].GetFrom()
}
