package schedule

import (
	"iter"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// LevelZoneUpdates is the feature level from which stored schedules follow changes to the rules of their time zones.
const LevelZoneUpdates = 13

const (
	// offsetsFor is the length of the future period for which a schedule stores the UTC offset changes of its time zone.
	offsetsFor = 20 * 365 * 24 * time.Hour
	// comparedFor is the future period in which stored offsets must be right. They are therefore also extended in time.
	comparedFor = offsetsFor / 2
)

// fill adds the time zone's UTC offsets to a request, using this node's time zone database (S2).
func fill(req *flotillav1.PutScheduleRequest, with procedure.Filling) error {
	s := req.GetSchedule()
	if s == nil {
		return nil
	}

	s.Offsets = nil
	if s.GetZone() == "" {
		return nil
	}
	zone, err := time.LoadLocation(s.GetZone())
	if err != nil || s.GetZone() == "Local" {
		return mvcc.Invalid("schedule.zone", "must be a case-sensitive time zone name, such as Europe/Berlin or UTC")
	}
	s.Offsets = offsetsOf(zone, with.Now, with.Now.Add(offsetsFor))
	return nil
}

// offsetsOf returns a time zone's UTC offsets in a period.
func offsetsOf(zone *time.Location, start, end time.Time) (offsets []*flotillav1.ZoneOffset) {
	for at := start; ; {
		from, until := at.In(zone).ZoneBounds()
		_, offset := at.In(zone).Zone()
		if n := len(offsets); n == 0 || offsets[n-1].GetOffset() != int32(offset) {
			offsets = append(offsets, &flotillav1.ZoneOffset{From: max(0, from.Unix()), Offset: int32(offset)})
		}
		if until.IsZero() || until.After(end) {
			return offsets
		}
		if !until.After(at) { // time.Time.ZoneBounds can return a bound that is not after the given time at the end of a year
			until = at.Add(time.Hour)
		}
		at = until
	}
}

// ZoneUpdates yields an update for each schedule whose UTC offsets differ from the rules of its zone. The function load returns
// those rules, or nil if it does not know the zone.
func ZoneUpdates(rows procedure.Rows, now time.Time, load func(zone string) *time.Location) iter.Seq[*internalv1.UpdateZone] {
	return func(yield func(*internalv1.UpdateZone) bool) {
		for _, row := range rows.Visit([]byte{stateRows}, []byte{stateRows + 1}) {
			state := procedure.DecodeRow[internalv1.ScheduleState](row)
			s := state.GetSchedule()
			if s.GetZone() == "" || state.GetNextMs() == 0 {
				continue
			}
			zone := load(s.GetZone())
			if zone == nil {
				continue
			}
			start := time.UnixMilli(min(now.UnixMilli(), int64(state.GetNextMs()))) // a paused schedule may have missed runs
			offsets := offsetsOf(zone, start, now.Add(offsetsFor))
			if !sameOffsets(s.GetOffsets(), offsets, start.Unix(), now.Add(comparedFor).Unix()) &&
				!yield(&internalv1.UpdateZone{Name: s.GetName(), Zone: s.GetZone(), Offsets: offsets}) {
				return
			}
		}
	}
}

// sameOffsets reports whether two lists agree in a period, which is given in Unix seconds.
func sameOffsets(first, second []*flotillav1.ZoneOffset, start, end int64) bool {
	a, b := &times{offsets: first}, &times{offsets: second}
	for at := start; at < end; {
		i, j := a.zoneAt(at), b.zoneAt(at)
		if a.offset(i) != b.offset(j) {
			return false
		}
		at = min(a.end(i), b.end(j))
	}
	return true
}

// UpdateZone replaces a schedule's UTC offsets. The next run keeps its local time, so that it is neither lost nor repeated if the
// new rules move it past the current time.
func UpdateZone(tx procedure.Tx, req *internalv1.UpdateZone) {
	s := open(tx, req.GetName())
	if s == nil || s.GetSchedule().GetZone() != req.GetZone() || s.times.spec == nil || s.GetNextMs() == 0 || len(req.GetOffsets()) > offsetsMax {
		return
	}
	old, before := s.times, int64(s.GetNextMs()/1000)-1
	s.Schedule.Offsets = req.GetOffsets()
	s.parseTimes()
	from := min(s.GetNextMs()-1, tx.TimeMS()) // an hourly schedule keeps its interval instead
	if old.spec.Hour&allHours != allHours {
		if wall := old.nextOnWall(before + old.offset(old.zoneAt(before))); wall != 0 {
			from = uint64(s.times.atWall(wall))*1000 - 1
		}
	}
	s.NextMs = s.times.after(max(from, min(s.GetCoveredMs(), tx.TimeMS())))
	s.save()
}
