package api

import (
	"crypto/tls"
	"strings"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/clients/serverversion"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// An endpoint is the same port on one or more nodes, with the credential for it. It can serve several services.
type endpoint struct {
	http    *HTTPClient
	url     string
	options []connect.ClientOption
}

// A constructor is the generated function that creates a service's client.
type constructor[C any] = func(connect.HTTPClient, string, ...connect.ClientOption) C

func clientAt[C any](at endpoint, create constructor[C]) C {
	return create(at.http, at.url, at.options...)
}

// newEndpoint fails over between a comma-separated list of base URLs.
func newEndpoint(port serverversion.Port, urls string, trusted *tls.Config, credential string, dial term.DialFunc) (endpoint, error) {
	client := newHTTPClient(trusted, dial)
	url, transport, err := WithFailover(urls, client.http.Transport)
	client.http.Transport = transport
	return endpoint{client, url, []connect.ClientOption{connect.WithInterceptors(Bearer(credential), serverversion.Interceptor(client, url, port))}}, err
}

// tenantEndpoint returns the API ports of the nodes in cfg.
func tenantEndpoint(cfg flotilla.Config) (endpoint, error) {
	return newEndpoint(serverversion.API, strings.Join(cfg.URLs, ","), cfg.TLS, cfg.APIKey, cfg.DialContext)
}

// adminEndpoint returns the ops ports in a comma-separated list.
func adminEndpoint(urls, caFile, token string, dial term.DialFunc) (endpoint, error) {
	trusted, err := loadCA(caFile)
	if err != nil {
		return endpoint{}, err
	}
	at, err := newEndpoint(serverversion.Ops, urls, trusted, token, dial)
	at.options = append(at.options, connect.WithAcceptCompression("gzip", nil, nil)) // compression would dominate the cost of a backup on the node
	return at, err
}

func (o *ClientOptions) endpoint() (endpoint, error) {
	cfg, err := o.Config()
	if err != nil {
		return endpoint{}, err
	}
	return tenantEndpoint(cfg)
}

func (o *AdminOptions) endpoint() (endpoint, error) {
	token, err := o.Credential()
	if err != nil {
		return endpoint{}, err
	}
	return adminEndpoint(o.URL, o.caFile, token, o.Out.Dial)
}
