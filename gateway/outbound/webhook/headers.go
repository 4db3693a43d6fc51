package webhook

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"
)

const (
	// HeadersMax limits the number of a target's headers.
	HeadersMax = 32
	// HeaderBytesMax limits the total size of their names and values.
	HeaderBytesMax = 8 << 10

	userAgent = "Flotilla-Push/1"
)

// CheckHeaders validates a target's headers. The limits apply to all the maps together.
func CheckHeaders(sets ...map[string]string) error {
	seen, size := make(map[string]bool), 0
	for _, headers := range sets {
		for _, name := range slices.Sorted(maps.Keys(headers)) {
			lower := strings.ToLower(name)
			size += len(name) + len(headers[name])
			switch {
			case len(seen) == HeadersMax || size > HeaderBytesMax:
				return fmt.Errorf("a target can have at most %d headers with %d bytes in total", HeadersMax, HeaderBytesMax)
			case !httpguts.ValidHeaderFieldName(name):
				// The name is not quoted, because it may be a whole "Name: secret" line.
				return errors.New("invalid header name: use letters, digits and hyphens")
			case isReserved(lower):
				return fmt.Errorf("header %q is reserved", name)
			case seen[lower]:
				return fmt.Errorf("header %q is set twice", name)
			case !httpguts.ValidHeaderFieldValue(headers[name]):
				return fmt.Errorf("header %q must not contain line breaks or control characters", name)
			}
			seen[lower] = true
		}
	}
	return nil
}

// IsDelivery reports whether an incoming request is a push request. A cluster rejects these, because a target that
// points back at it could enqueue messages forever. Targets cannot override the header that identifies them.
func IsDelivery(header http.Header) bool { return header.Get("User-Agent") == userAgent }

// RejectDeliveries dead-letters push requests instead of passing them to next. An API that ignores unknown fields could
// otherwise respond with 200, which would acknowledge a message that nobody processed.
func RejectDeliveries(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !IsDelivery(r.Header) {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set(NoRetryHeader, "true")
		http.Error(w, "a push target must not point at the Flotilla API", http.StatusLoopDetected)
	})
}

func isReserved(name string) bool {
	switch name {
	case "host", "connection", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade", "expect", "user-agent",
		"accept-encoding", "content-type", "content-length", "content-encoding",
		// With these, net/http would resend failed requests by itself. A constant key also makes receivers drop messages.
		"idempotency-key", "x-idempotency-key":
		return true
	}
	return strings.HasPrefix(name, "webhook-") || strings.HasPrefix(name, "proxy-") || strings.HasPrefix(name, "flotilla-")
}
