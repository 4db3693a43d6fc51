package tenancy

import (
	"fmt"
	"math"
	"strings"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// These name the limits of API keys and of browser tokens in a QuotaError.
const (
	LimitKeyRequests        = "api_key_requests_per_second"
	LimitKeyBytes           = "api_key_bytes_per_second"
	LimitKeyConnections     = "api_key_connections_max"
	LimitBrowserConnections = "browser_connections_max"
)

// KeyLimits are an API key's own limits, which apply in addition to its tenant's. A key without any has nil KeyLimits. Values are
// shared and must not be modified.
type KeyLimits struct {
	// Origin is the ID of the first key in a chain of rotations. All keys of the chain share one allowance.
	Origin string
	// These are as in Limits, and 0 means no limit.
	RequestsPerSecond, BytesPerSecond, ConnectionsMax int
}

// With returns the limits of the keys with an origin, after applying the fields that are set in change. It returns nil if no limit
// remains. l may be nil.
func (l *KeyLimits) With(origin string, change *flotillav1.APIKeyLimits) *KeyLimits {
	if change == nil {
		return l
	}
	var next KeyLimits
	if l != nil {
		next = *l
	}
	set := func(limit *int, value *uint64) {
		if value != nil {
			*limit = int(min(*value, math.MaxInt))
		}
	}
	set(&next.RequestsPerSecond, change.RequestsPerSecond)
	set(&next.BytesPerSecond, change.BytesPerSecond)
	set(&next.ConnectionsMax, change.ConnectionsMax)
	if next.Origin = origin; next == (KeyLimits{Origin: origin}) {
		return nil
	}
	return &next
}

// ParseKeyLimits converts the limits of the keys with an origin from their API form. It returns nil if there are none.
func ParseKeyLimits(origin string, limits *flotillav1.APIKeyLimits) *KeyLimits {
	return (*KeyLimits)(nil).With(origin, limits)
}

// Proto converts the limits to their API form. It returns nil if l is nil.
func (l *KeyLimits) Proto() *flotillav1.APIKeyLimits {
	if l == nil {
		return nil
	}
	return &flotillav1.APIKeyLimits{
		RequestsPerSecond: new(uint64(l.RequestsPerSecond)), BytesPerSecond: new(uint64(l.BytesPerSecond)),
		ConnectionsMax: new(uint64(l.ConnectionsMax)),
	}
}

// Within reports whether l allows no more than bound does. Both may be nil.
func (l *KeyLimits) Within(bound *KeyLimits) bool {
	if bound == nil || l == nil {
		return bound == nil
	}
	within := func(limit, most int) bool { return most == 0 || limit != 0 && limit <= most }
	return within(l.RequestsPerSecond, bound.RequestsPerSecond) && within(l.BytesPerSecond, bound.BytesPerSecond) &&
		within(l.ConnectionsMax, bound.ConnectionsMax)
}

// String lists the limits, such as "10 requests/s, 5 connections". It returns "none" if l is nil.
func (l *KeyLimits) String() string {
	if l == nil {
		return "none"
	}
	var parts []string
	add := func(limit int, unit string) {
		if limit > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", limit, unit))
		}
	}
	add(l.RequestsPerSecond, "requests/s")
	add(l.BytesPerSecond, "bytes/s")
	if l.ConnectionsMax == 1 {
		add(1, "connection")
	} else {
		add(l.ConnectionsMax, "connections")
	}
	return strings.Join(parts, ", ")
}
