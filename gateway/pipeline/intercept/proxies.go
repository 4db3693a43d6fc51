package intercept

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"strings"

	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// ForwardedFor is the header to which each proxy appends its client's address.
const ForwardedFor = "X-Forwarded-For"

const (
	// proxiesMax bounds the entries of Proxies, which each request may be compared
	// with.
	proxiesMax = 256
	// hopsMax bounds the entries of the header that are looked at.
	hopsMax = 32
	// hopBytesMax is longer than any address with a port.
	hopBytesMax = 64
)

// Proxies are the proxies, such as load balancers, that are trusted to report client addresses. The zero
// value trusts none.
type Proxies struct{ trusted []netip.Prefix }

// ParseProxies parses addresses and CIDR ranges. It rejects a range of all addresses, because any caller
// could then spoof its address to evade allow-lists and login limits, and falsify the audit log.
func ParseProxies(list []string) (Proxies, error) {
	if len(list) > proxiesMax {
		return Proxies{}, fmt.Errorf("too many proxies: got %d, the limit is %d", len(list), proxiesMax)
	}
	var p Proxies
	for _, text := range list {
		prefix, err := parseProxy(text)
		if err != nil {
			return Proxies{}, err
		}
		p.trusted = append(p.trusted, prefix)
	}
	return p, nil
}

func parseProxy(text string) (netip.Prefix, error) {
	prefix, err := allowlist.ParseRange(text)
	if err == nil && prefix.Bits() == 0 {
		err = fmt.Errorf("%q matches every address, which would let any client forge its address: list only the proxies", text)
	}
	return prefix, err
}

// TrustsAny reports whether any proxy is trusted.
func (p Proxies) TrustsAny() bool { return len(p.trusted) > 0 }

// Trusts reports whether an address belongs to a proxy.
func (p Proxies) Trusts(address netip.Addr) bool {
	for _, prefix := range p.trusted {
		if prefix.Contains(address) {
			return true
		}
	}
	return false
}

// Client returns a request's client address. This is peer, unless peer is a trusted proxy. Then it is the
// last untrusted address in forwarded, the lines of the ForwardedFor header, because earlier entries can be
// forged. If all entries are proxies, it is the first. An invalid entry stops the search at the last
// address found.
func (p Proxies) Client(peer string, forwarded []string) string {
	if len(p.trusted) == 0 {
		return peer
	}
	address, ok := parseHop(peer)
	if !ok || !p.Trusts(address) {
		return peer
	}
	client := peer
	rest := hops{lines: forwarded}
	for range hopsMax {
		text, ok := rest.last()
		if !ok {
			break
		}
		hop, ok := parseHop(text)
		if !ok {
			break
		}
		client = hop.String()
		if !p.Trusts(hop) {
			break
		}
	}
	return client
}

// hops are the entries of a header's lines, from the last to the first.
type hops struct {
	lines []string
	// line is the rest of the current line.
	line  string
	begun bool
}

// last pops the last entry, and truncates it if it is too long.
func (h *hops) last() (text string, ok bool) {
	if !h.begun {
		if len(h.lines) == 0 {
			return "", false
		}
		h.line, h.begun = h.lines[len(h.lines)-1], true
		h.lines = h.lines[:len(h.lines)-1]
	}
	tail := h.line[max(0, len(h.line)-hopBytesMax):]
	comma := strings.LastIndexByte(tail, ',')
	if h.begun = comma >= 0; h.begun {
		h.line = h.line[:len(h.line)-len(tail)+comma]
	}
	return tail[comma+1:], true
}

// parseHop parses an address with an optional port and IPv6 brackets. A zone is meaningless on another
// machine.
func parseHop(text string) (netip.Addr, bool) {
	text = strings.Trim(text, " \t")
	if len(text) >= hopBytesMax {
		return netip.Addr{}, false
	}
	var address netip.Addr
	if with, err := netip.ParseAddrPort(text); err == nil {
		address = with.Addr()
	} else {
		if inner, ok := strings.CutPrefix(text, "["); ok {
			if text, ok = strings.CutSuffix(inner, "]"); !ok {
				return netip.Addr{}, false
			}
		}
		if address, err = netip.ParseAddr(text); err != nil {
			return netip.Addr{}, false
		}
	}
	return address.Unmap(), address.Zone() == ""
}

// Handler has a handler see the client's address as its request's RemoteAddr, and the client's protocol in UsesTLS.
func (p Proxies) Handler(next http.Handler) http.Handler {
	if len(p.trusted) == 0 {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p.reportsTLS(r) {
			r = r.WithContext(context.WithValue(r.Context(), forwardedTLSKey{}, true))
		}
		if client := p.Client(r.RemoteAddr, r.Header.Values(ForwardedFor)); client != r.RemoteAddr {
			r = r.WithContext(r.Context()) // a request is not to be changed
			r.RemoteAddr = client
		}
		next.ServeHTTP(w, r)
	})
}

type forwardedTLSKey struct{}

// reportsTLS reports whether a request comes from a trusted proxy, and X-Forwarded-Proto lists only https. A proxy may append to
// the header, so a client can forge its first entries.
func (p Proxies) reportsTLS(r *http.Request) bool {
	lines := r.Header.Values("X-Forwarded-Proto")
	if r.TLS != nil || len(lines) == 0 {
		return false
	}
	for protocol := range strings.SplitSeq(strings.Join(lines, ","), ",") {
		if !strings.EqualFold(strings.TrimSpace(protocol), "https") {
			return false
		}
	}
	address, ok := parseHop(r.RemoteAddr)
	return ok && p.Trusts(address)
}

// UsesTLS reports whether a request has reached this node, or a trusted proxy in front of it, over TLS.
func UsesTLS(r *http.Request) bool {
	return r.TLS != nil || r.Context().Value(forwardedTLSKey{}) != nil
}
