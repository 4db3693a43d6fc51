package flotilla

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"net/url"
	"strings"

	"connectrpc.com/connect"
)

// A configError is a misconfiguration of the client, the server or a proxy. The request was not executed, and
// retrying it will not help.
type configError struct {
	message string
	code    connect.Code // 0 is CodeFailedPrecondition
	cause   error
	// final is true if there is no other endpoint worth trying.
	final bool
}

func (m *configError) Error() string {
	if m.cause == nil {
		return m.message
	}
	return m.message + ": " + m.cause.Error()
}

// Unwrap returns the underlying connection error, if any.
func (m *configError) Unwrap() error { return m.cause }

// configErrorOf returns the configuration error behind err. It returns nil for other failures, such as a server
// that is down, a failed DNS lookup or a dropped connection.
func configErrorOf(u *url.URL, err error) *configError {
	var (
		made      *configError
		authority x509.UnknownAuthorityError
		host      x509.HostnameError
		invalid   x509.CertificateInvalidError
		refused   *tls.CertificateVerificationError
		noTLS     tls.RecordHeaderError
	)
	because := func(format string, about ...any) *configError {
		return &configError{message: fmt.Sprintf(format, about...), cause: plainCause(err)}
	}
	switch {
	case err == nil:
		return nil
	case errors.As(err, &made):
		return made
	case errors.As(err, &authority):
		return because("the certificate of %s is signed by an untrusted authority; add its CA certificate to Config.TLS (--ca-file)", u.Host)
	case errors.As(err, &host):
		return because("the certificate of %s does not match the host name; use a name from the certificate in the URL", u.Host)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return because("the certificate of %s has expired or is not yet valid; renew it or check the system clock", u.Host)
	case errors.As(err, &refused), errors.As(err, &invalid):
		return because("the certificate of %s is not valid", u.Host)
	case errors.Is(err, http.ErrSchemeMismatch), errors.As(err, &noTLS):
		return because("the server at %s does not use TLS; use http:// in the URL if you trust the network", u.Host)
	case isTLSRejection(err):
		if strings.Contains(err.Error(), "certificate") {
			return because("the server at %s requires a trusted client certificate; set one in Config.TLS", u.Host)
		}
		return because("the server at %s and this client have incompatible TLS settings", u.Host)
	default:
		return nil
	}
}

// isTLSRejection reports whether err is a certificate error or a TLS alert that rejects this client.
func isTLSRejection(err error) bool {
	if _, refused := errors.AsType[*tls.CertificateVerificationError](err); refused {
		return true
	}
	var remote *net.OpError
	if !errors.As(err, &remote) || remote.Op != "remote error" || remote.Err == nil {
		return false
	}
	// The alert type is not exported. These alerts indicate server-side problems.
	switch strings.TrimPrefix(remote.Err.Error(), "tls: ") {
	case "internal error", "close notify", "user canceled":
		return false
	default:
		return true
	}
}

// plainCause strips the URL from err, because the surrounding message includes it.
func plainCause(err error) error {
	if of, ok := errors.AsType[*url.Error](err); ok {
		return of.Err
	}
	return err
}

// responseConfigError detects responses from a server other than Flotilla, or from a proxy that rejected the request.
// A proxy's report that the server is down or busy is not a configuration error.
func responseConfigError(u *url.URL, response *http.Response) *configError {
	kind, _, _ := mime.ParseMediaType(response.Header.Get("Content-Type"))
	status := response.StatusCode
	switch {
	case strings.HasPrefix(kind, "application/grpc") && status < http.StatusInternalServerError, status == http.StatusUnsupportedMediaType:
		return &configError{message: fmt.Sprintf("the server at %s supports only gRPC and is not the Flotilla API (%s): this may be the etcd or peer port; the default API port is 7700", u.Host, response.Status)}
	case (status == http.StatusNotFound || status == http.StatusMethodNotAllowed) && !isRPCError(response):
		return &configError{code: connect.CodeUnimplemented, message: fmt.Sprintf("the server at %s has no Flotilla API at this path (%s), and %s; is the URL correct?%s", u.Host, response.Status, serverRequirement, pathAdvice(u))}
	case kind == "application/json" || strings.HasPrefix(kind, "application/connect+"):
		return nil // Connect can handle this response
	case status < http.StatusMultipleChoices:
		if kind == "application/proto" || kind == "" {
			return nil
		}
		return &configError{message: fmt.Sprintf("the server at %s is not the Flotilla API: it returned content type %q", u.Host, kind)}
	case status < http.StatusBadRequest:
		return &configError{message: fmt.Sprintf("%s returned a redirect (%s) to %q; use the direct URL of the API", u.Host, response.Status, redactURL(response.Header.Get("Location")))}
	case status == http.StatusRequestEntityTooLarge:
		return &configError{code: connect.CodeResourceExhausted, final: true, message: fmt.Sprintf("a proxy at %s rejected the request as too large (%s); raise its request size limit", u.Host, response.Status)}
	case status == http.StatusBadRequest:
		return &configError{message: fmt.Sprintf("the server at %s did not understand the request (%s)", u.Host, response.Status)}
	default:
		return nil
	}
}

// errorBytesMax limits how much of an error body is inspected.
const errorBytesMax = 64 << 10

// isRPCError distinguishes an RPC error, such as a missing lease, from an unknown path. Only RPC errors have
// a string code.
func isRPCError(response *http.Response) bool {
	if kind, _, _ := mime.ParseMediaType(response.Header.Get("Content-Type")); kind != "application/json" {
		return false
	}
	begin, err := io.ReadAll(io.LimitReader(response.Body, errorBytesMax))
	response.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(begin), response.Body), response.Body}
	if err != nil || len(begin) == errorBytesMax {
		return true // inconclusive
	}
	var remote struct {
		Code any `json:"code"`
	}
	_ = json.Unmarshal(begin, &remote) // invalid JSON leaves Code unset
	_, named := remote.Code.(string)
	return named
}

// pathAdvice returns a hint if the client's base URL has a path.
func pathAdvice(u *url.URL) string {
	path, _, _ := strings.Cut(u.Path, "/flotilla.v1.")
	if path == "" {
		return ""
	}
	return fmt.Sprintf(" It has the path %q, but Flotilla serves the API at the root", path)
}
