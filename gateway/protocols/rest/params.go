package rest

import (
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy/timespan"
)

// headerOf joins all lines of a header.
func headerOf(r *http.Request, name string) string { return strings.Join(r.Header.Values(name), ", ") }

// fence parses the LOCK:TOKEN parameter that makes a write depend on a lock, or returns nil. It is not a
// header, because older versions would ignore it and write anyway.
func (p *params) fence() *flotillav1.Fence {
	if !p.Has("fence") {
		return nil
	}
	value := p.Get("fence")
	lock, number, _ := strings.CutLast(value, ":") // a lock's name may have colons
	token, err := strconv.ParseUint(number, 10, 64)
	if lock == "" || err != nil || !utf8.ValidString(value) {
		p.refuse(&mvcc.InvalidError{Field: "fence", Message: "must be a lock and its fencing token, as in reports:7"})
		return nil
	}
	return &flotillav1.Fence{Lock: lock, Token: token}
}

// text is a parameter that the API has as a string.
func (p *params) text(name string) string {
	if !utf8.ValidString(p.Get(name)) {
		p.refuse(&mvcc.InvalidError{Field: name, Message: "must be UTF-8"})
	}
	return p.Get(name)
}

// duration is a parameter that is a time, as on the command line; nil if it is left out.
func (p *params) duration(name string) *durationpb.Duration {
	if !p.Has(name) {
		return nil
	}
	d, err := timespan.Parse(p.Get(name))
	if err != nil || d < 0 {
		p.refuse(&mvcc.InvalidError{Field: name, Message: "must be a duration such as 30s, 5m or 7d"})
	}
	return durationpb.New(d)
}

// time parses an RFC 3339 parameter, or returns nil if it is omitted.
func (p *params) time(name string) *timestamppb.Timestamp {
	if !p.Has(name) {
		return nil
	}
	at, err := time.Parse(time.RFC3339, p.Get(name))
	if err != nil {
		p.refuse(&mvcc.InvalidError{Field: name, Message: "must be a time such as 2030-01-31T08:00:00Z; write + as %2B"})
	}
	return timestamppb.New(at)
}

// uint32 parses a number. It clamps large values, which the operation then rejects.
func (p *params) uint32(name string) uint32 { return uint32(min(p.uint(name), 1<<31)) }

const (
	// waitedMax caps the requested wait, because nginx and other proxies time out after a minute.
	waitedMax = 50 * time.Second
	// waitMax is the longest wait that a request may name.
	waitMax = time.Minute
)

// wait is how long a request waits for a message or a lock.
func (p *params) wait() *durationpb.Duration {
	wait := p.duration("wait")
	if wait.AsDuration() > waitMax {
		p.refuse(&mvcc.InvalidError{Field: "wait", Message: "must be at most 1m: repeat the request to wait longer"})
	}
	if wait.AsDuration() > waitedMax {
		return durationpb.New(waitedMax)
	}
	return wait
}
