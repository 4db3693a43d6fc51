package procedure

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// The checks of a request are a list of rules: cmp.Or returns the first of them that refuses it. What follows are rules that
// several procedures have, each with its own bounds.

// Require refuses a field unless its rule holds, which is formatted as by fmt.Sprintf.
func Require(holds bool, field, rule string, args ...any) error {
	if holds {
		return nil
	}
	return mvcc.Invalid(field, rule, args...)
}

// CheckSize refuses what is larger than a bound that the error names.
func CheckSize(limit string, size, most int, advice string) error {
	if size > most {
		return refusal.TooLarge(limit, size, most, advice)
	}
	return nil
}

// CheckName refuses an empty name, and one that is too long.
func CheckName(field, name string, bytesMax int) error {
	if name != "" && len(name) <= bytesMax {
		return nil
	}
	return mvcc.Invalid(field, "must have 1 to %d bytes", bytesMax)
}

// paged is a request that lists what begins with a prefix, one page after the other.
type paged interface {
	GetPrefix() string
	GetAfter() string
	GetLimit() uint32
}

// CheckPage refuses to list too much at once, and by names that none can have.
func CheckPage(req paged, most uint32, nameBytesMax int) error {
	if req.GetLimit() > most {
		return mvcc.Invalid("limit", "must be 1 to %d, or 0 for the maximum", most)
	}
	return CheckPrefix(req, nameBytesMax)
}

// CheckPrefix is the second half of CheckPage.
func CheckPrefix(req paged, nameBytesMax int) error {
	if max(len(req.GetPrefix()), len(req.GetAfter())) <= nameBytesMax {
		return nil
	}
	return mvcc.Invalid("prefix", "prefix and after must be at most %d bytes", nameBytesMax)
}

// waitMax is the longest that a caller may wait with one request.
const waitMax = time.Hour

// CheckWait refuses to wait for too long.
func CheckWait(req interface{ GetWait() *durationpb.Duration }) error {
	if Within(req.GetWait(), 0, waitMax) {
		return nil
	}
	return mvcc.Invalid("wait", "must be 0 s to %.0f s: repeat the request to wait longer", waitMax.Seconds())
}

// CheckDuration refuses a time that is not within its bounds.
func CheckDuration(field string, d *durationpb.Duration, least, most time.Duration) error {
	if Within(d, least, most) {
		return nil
	}
	return mvcc.Invalid(field, "must be %s to %s", Spell(least), Spell(most))
}

// Within reports whether a duration is absent or within the bounds. A malformed one is out of any bounds.
func Within(d *durationpb.Duration, least, most time.Duration) bool {
	return d == nil || d.CheckValid() == nil && d.AsDuration() >= least && d.AsDuration() <= most
}

// Spell is a bound as people say it.
func Spell(d time.Duration) string {
	for _, unit := range []struct {
		size time.Duration
		name string
	}{{24 * time.Hour, "d"}, {time.Hour, "h"}, {time.Minute, "min"}} {
		if d >= unit.size && d%unit.size == 0 {
			return fmt.Sprintf("%d %s", d/unit.size, unit.name)
		}
	}
	return fmt.Sprintf("%g s", d.Seconds())
}
