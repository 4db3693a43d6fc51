package schedule

import (
	"cmp"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/robfig/cron/v3"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// times is when a schedule is due.
type times struct {
	spec *cron.SpecSchedule
	// rare says that a day has to match both fields, for which there may be none in many years.
	rare    bool
	offsets []*flotillav1.ZoneOffset
	// everyMS is counted from madeMS.
	everyMS, madeMS uint64
	atMS            uint64
	endsMS          uint64 // 0 is never
}

// allHours is the hours of a cron line for every hour.
const allHours = 1<<24 - 1

// levelSteppedStars is from which feature level on days such as */2 count as a star. All replicas work out the
// same times, so a schedule notes by what it was put.
const levelSteppedStars = 9

// star is what the library notes of days that are given as a star: a day has to match both fields then.
const star = 1 << 63

// timesOf is when a schedule is due.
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

// parseCron reads a cron line.
func parseCron(line string) (*cron.SpecSchedule, error) {
	line = strings.Join(strings.Fields(strings.TrimPrefix(line, "\ufeff")), " ")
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

// steppedStar reports whether a cron line gives days of the month or of the week that begin with a star, as
// cron has it: also */2.
func steppedStar(line string) bool {
	fields := strings.Fields(strings.TrimPrefix(line, "\ufeff"))
	return len(fields) >= 5 && (fields[len(fields)-3][0] == '*' || fields[len(fields)-1][0] == '*')
}

// sundays spells the seventh day of the week as the library does, which calls it 0.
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

// after is the first due time after a moment; 0 if there is none.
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

// last is the last due time up to a moment, of which there is one at or after from.
func (t *times) last(from, until uint64) uint64 {
	for back := uint64(1000); ; back *= 2 { // few are in the time that is looked through
		begin := max(from, until-min(back, until)) - 1
		next := t.after(begin)
		if next == 0 || next > until {
			if begin+1 == from {
				return from
			}
			continue
		}
		for at := next; at != 0 && at <= until; at = t.after(at) {
			next = at
		}
		return next
	}
}

// cronAfter is after in seconds.
func (t *times) cronAfter(after int64) int64 {
	if t.spec.Hour&allHours == allHours {
		return t.keepPace(after)
	}
	// By the clock on the wall, which may have shown the same time before, or have left out one that
	// is made up for now.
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
	}
}

// dayOfChange is for how long after a change of clocks it is looked back to before it, in seconds.
const dayOfChange = 3 * 60 * 60

// keepPace is the next moment at which the clock on the wall shows a time of the line.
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

// nextOnWall is the next time of the line, as if there were no zones; 0 if there is none.
func (t *times) nextOnWall(wall int64) int64 {
	from := time.Unix(wall, 0).UTC()
	next := t.spec.Next(from)
	for looked := 0; next.IsZero() && t.rare && looked < yearsMax; looked += yearsLooked {
		from = from.AddDate(yearsLooked, 0, 0)
		next = t.spec.Next(from)
	}
	if next.IsZero() {
		return 0
	}
	return next.Unix()
}

const (
	// yearsLooked is how far ahead the library looks for a day, and yearsMax how many years there can be between
	// two: the 29th of February is on the same day of the week after 40 years at most.
	yearsLooked = 5
	yearsMax    = 40
)

// atWall is when the clock on the wall first shows a time, or is set past it.
func (t *times) atWall(wall int64) int64 {
	for i := 0; ; i++ {
		if at := wall - t.offset(i); at < t.end(i) {
			return max(at, t.from(i))
		}
	}
}

// zoneAt is the offset that holds at a moment, as its place.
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

// from is from when on an offset holds: the first one from ever.
func (t *times) from(i int) int64 {
	if i == 0 {
		return math.MinInt64
	}
	return t.offsets[i].GetFrom()
}

// end is until when an offset holds: the last one for ever.
func (t *times) end(i int) int64 {
	if i+1 >= len(t.offsets) {
		return math.MaxInt64
	}
	return t.offsets[i+1].GetFrom()
}
