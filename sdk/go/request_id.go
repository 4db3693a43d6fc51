package flotilla

import (
	"crypto/rand"
	"strconv"
	"sync/atomic"
	"time"
)

// plainIDsPerSecond is how many request IDs in each second are not marked as generated. A shard keeps their responses for ten
// minutes, however busy it is. It keeps less about the others, which is what lets it take writes at full speed.
const plainIDsPerSecond = 8

// requestIDs generates request IDs. A random prefix makes them unique across clients.
type requestIDs struct {
	prefix string
	last   *atomic.Uint64
	group  *atomic.Pointer[requestGroup]
}

// requestGroup has the IDs of one second. Once a shard has discarded the response to one of them, it rejects the ones that it does
// not know, so that a late retry is never applied again.
type requestGroup struct {
	second int64
	first  uint64
	prefix string
}

func newRequestIDs() requestIDs {
	return requestIDs{prefix: rand.Text()[:20], last: new(atomic.Uint64), group: new(atomic.Pointer[requestGroup])}
}

// or returns own, or a new ID if own is empty.
func (r requestIDs) or(own string) string {
	if own != "" {
		return own
	}
	return r.next()
}

func (r requestIDs) next() string {
	n, group := r.last.Add(1), r.group.Load()
	number := strconv.FormatUint(n, 36)
	if second := time.Now().Unix(); group == nil || group.second != second {
		group = &requestGroup{second: second, first: n, prefix: "sdk~" + r.prefix + number + "~"}
		r.group.Store(group)
	}
	if n < group.first+plainIDsPerSecond {
		return r.prefix + "." + number
	}
	return group.prefix + number
}
