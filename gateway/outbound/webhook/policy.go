package webhook

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"unicode"

	"github.com/flotillakv/flotilla/gateway/outbound/egress"
)

// URLBytesMax limits the length of a target's URL.
const URLBytesMax = 2048

var errPlainHTTP = errors.New("invalid URL: use https; http works only for address ranges that the operator allows")

// Policy is the operator's egress policy. The zero value allows HTTPS to public addresses.
type Policy struct {
	// Allowed lists additional ranges. Only these ranges can be called without TLS.
	Allowed []netip.Prefix
	// Proxy carries all requests if it is set. The proxy resolves host names, so it must check their addresses.
	Proxy *url.URL
}

// Loopback returns the loopback ranges.
func Loopback() []netip.Prefix {
	return []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}
}

// Anywhere returns ranges that contain every address, for requests that users send from their own machines.
func Anywhere() []netip.Prefix {
	return []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}
}

// ParseProxy parses the URL of an egress proxy, which may contain credentials. It returns nil for an empty string.
func ParseProxy(raw string) (*url.URL, error) {
	if raw == "" {
		return nil, nil
	}
	u, err := url.Parse(raw)
	if err != nil || u.Hostname() == "" || (u.Scheme != "http" && u.Scheme != "https" && u.Scheme != "socks5") {
		return nil, errors.New("invalid proxy URL: expected http://HOST:PORT, https://HOST:PORT or socks5://HOST:PORT")
	}
	return u, nil
}

// CheckURL validates a target's URL without using the network. The addresses of a host name are checked when dialing.
func (p Policy) CheckURL(raw string) error {
	_, err := p.parseURL(raw)
	return err
}

func (p Policy) parseURL(raw string) (*url.URL, error) {
	if len(raw) > URLBytesMax {
		return nil, fmt.Errorf("invalid URL: longer than %d bytes", URLBytesMax)
	}
	u, err := url.Parse(raw) // its error quotes the URL, which may contain a token
	switch {
	case strings.ContainsFunc(raw, func(r rune) bool { return r <= ' ' || r >= unicode.MaxASCII }):
		return nil, errors.New("invalid URL: percent-encode spaces and special characters, and use Punycode for the host")
	case err != nil || (u.Scheme != "https" && u.Scheme != "http") || u.Hostname() == "":
		return nil, errors.New("invalid URL: expected https://HOST/PATH")
	case u.User != nil:
		return nil, errors.New("invalid URL: it must not contain credentials; use a secret header instead")
	case strings.Contains(raw, "#"):
		return nil, errors.New("invalid URL: it must not contain a fragment")
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); (u.Port() != "" && (err != nil || port == 0)) || strings.HasSuffix(u.Host, ":") {
		return nil, errors.New("invalid URL: the port must be between 1 and 65535")
	}
	return u, p.checkHost(strings.ToLower(strings.TrimSuffix(u.Hostname(), ".")), u.Scheme == "http")
}

func (p Policy) checkHost(host string, plain bool) error {
	if host == "localhost" || strings.HasSuffix(host, ".localhost") {
		host = "127.0.0.1"
	}
	ip, err := netip.ParseAddr(host)
	switch {
	case err != nil && !isHostName(host):
		return errors.New("invalid URL: the host must be a DNS name or an IP address")
	case err != nil && plain && (len(p.Allowed) == 0 || p.Proxy != nil):
		return errPlainHTTP
	case err != nil:
		return nil //nolint:nilerr // a DNS name, whose addresses are checked when dialing
	case p.guard(false).Check(ip) != nil:
		return fmt.Errorf("invalid URL: %w, and the operator has not allowed its range", egress.ErrNotPublic)
	case p.guard(plain).Check(ip) != nil:
		return errPlainHTTP
	}
	return nil
}

func (p Policy) guard(plain bool) egress.Guard {
	return egress.Guard{Allowed: p.Allowed, AllowedOnly: plain}
}

// isHostName rejects names that end in a number, such as 127.1, because a proxy may read them as IP addresses.
func isHostName(host string) bool {
	var last string
	for last = range strings.SplitSeq(host, ".") {
		if last == "" || len(last) > 63 || strings.Trim(last, "abcdefghijklmnopqrstuvwxyz0123456789-_") != "" {
			return false
		}
	}
	return len(host) <= 253 && strings.Trim(last, "0123456789") != "" && !strings.HasPrefix(last, "0x")
}
