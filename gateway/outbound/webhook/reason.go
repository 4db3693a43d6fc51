package webhook

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
	"unicode"

	"github.com/flotillakv/flotilla/gateway/outbound/egress"
)

const (
	excerptBytesMax = 512
	// Escaping in JSON, HTML or a URL changes a secret's punctuation, so the parts in between are masked too.
	partBytesMin = 7
	partsMax     = 32
)

// describe explains a transport error to a tenant. The error's own text is never used, because it can contain the
// addresses of the node, its resolver and its proxy, or bytes from the response.
func describe(err error, otherwise string) string {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "proxyconnect" {
		return "the egress proxy is unavailable"
	}
	for _, known := range []error{
		egress.ErrNotPublic, errProxyDenied,
		syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.EPIPE, syscall.EHOSTUNREACH, syscall.ENETUNREACH, syscall.EMFILE,
	} {
		if errors.Is(err, known) {
			return known.Error()
		}
	}
	var network net.Error
	switch {
	case errors.Is(err, egress.ErrNotAllowed):
		return "this address requires https"
	case errors.As(err, new(*net.DNSError)):
		return "the DNS lookup failed"
	case errors.As(err, new(x509.HostnameError)):
		return "the TLS certificate is for another host"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "the TLS certificate is expired or not trusted"
	case errors.As(err, new(tls.RecordHeaderError)):
		return "the server does not use TLS"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "the server closed the connection"
	case errors.As(err, &network) && network.Timeout():
		return "timed out"
	}
	return otherwise
}

// secretTexts returns the strings to mask, longest first. Error pages often echo a request's headers.
func secretTexts(cfg TargetConfig) (texts []string) {
	for _, secret := range cfg.Secrets {
		texts = append(texts, strings.TrimPrefix(secret, secretPrefix))
	}
	for _, value := range cfg.SecretHeaders {
		if words := strings.Fields(value); len(words) > 0 {
			texts = append(texts, strings.TrimSpace(value), words[len(words)-1]) // a token may appear without "Bearer"
		}
	}
	parts := strings.FieldsFunc(strings.Join(texts, " "), func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	parts = longestFirst(slices.DeleteFunc(parts, func(part string) bool { return len(part) < partBytesMin }))
	return longestFirst(append(texts, parts[:min(len(parts), partsMax)]...))
}

// longestFirst sorts texts and removes duplicates.
func longestFirst(texts []string) []string {
	slices.SortFunc(texts, func(a, b string) int { return cmp.Or(len(b)-len(a), strings.Compare(a, b)) })
	return slices.Compact(texts)
}

// excerpt returns the start of a response body as one printable line. Masks keep the length, so that a secret that was
// cut off at the end of body cannot move into the excerpt.
func excerpt(body []byte, masked []string) string {
	for _, secret := range masked {
		body = bytes.ReplaceAll(body, []byte(secret), bytes.Repeat([]byte("*"), len(secret)))
	}
	text := strings.ToValidUTF8(string(body[:min(len(body), excerptBytesMax)]), "?")
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }), " ")
}
