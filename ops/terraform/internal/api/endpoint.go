package api

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/internal/textfile/bom"
	"github.com/flotillakv/flotilla/ops/clients/serverversion"
)

// Variable returns the environment variable for a provider argument. The CLI reads the same variables.
func Variable(argument string) string { return "FLOTILLA_" + strings.ToUpper(argument) }

// TrimSecret removes a byte order mark and the final newline, which Terraform's file function keeps.
func TrimSecret(secret string) string { return strings.TrimSpace(bom.DecodeString(secret)) }

// placeholderURL is the base URL of all clients. The endpoint replaces it in each request.
const placeholderURL = "http://flotilla.invalid"

// endpoint is the API port or the ops port of a cluster. It moves to the next node when one fails.
type endpoint struct {
	transport    http.RoundTripper
	nodes        []*url.URL
	current      atomic.Uint64
	credential   string
	versionCheck connect.Interceptor
	// missing is the name of a required argument that is not set.
	missing string
}

func newEndpoint(transport http.RoundTripper, port serverversion.Port, urlArgument, urls, credentialArgument, credential string) (*endpoint, error) {
	e := &endpoint{transport: transport, credential: TrimSecret(credential)}
	e.versionCheck = serverversion.Interceptor(e, placeholderURL, port)
	for text := range strings.FieldsSeq(strings.ReplaceAll(urls, ",", " ")) {
		node, err := url.Parse(strings.TrimRight(text, "/") + "/")
		if err != nil || node.Host == "" || node.Scheme != "http" && node.Scheme != "https" {
			return nil, fmt.Errorf("invalid %s %q: expected a URL such as https://flotilla.example.com", urlArgument, text)
		}
		e.nodes = append(e.nodes, node)
	}
	switch {
	case len(e.nodes) == 0:
		e.missing = urlArgument
	case e.credential == "":
		e.missing = credentialArgument
	}
	return e, nil
}

// Do implements connect.HTTPClient. It follows no redirects, so the credential goes only to the configured nodes.
func (e *endpoint) Do(req *http.Request) (*http.Response, error) {
	if e.missing != "" {
		return nil, connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf(
			"this resource requires the provider argument %s, or the environment variable %s "+
				"(an empty argument, such as the secret of an imported tenant or key, overrides the variable)", e.missing, Variable(e.missing)))
	}
	current := e.current.Load()
	req = req.Clone(req.Context())
	req.URL, req.Host = e.nodes[current%uint64(len(e.nodes))].JoinPath(req.URL.Path), ""
	req.Header.Set("Authorization", "Bearer "+e.credential)
	response, err := e.transport.RoundTrip(req)
	if err != nil || response.StatusCode >= http.StatusInternalServerError {
		e.current.CompareAndSwap(current, current+1)
	}
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); untrusted {
		return nil, connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf("%w: check the URL and ca_file", err))
	}
	return response, err
}
