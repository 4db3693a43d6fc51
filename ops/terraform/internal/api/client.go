// Package api connects the provider to Flotilla's public API, with failover and retries.
//
// It uses the generated clients instead of the Go SDK, because the SDK does not cover the operator API.
package api

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/ops/clients/serverversion"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// Config says where the cluster is. A URL or credential may be empty until a call requires it.
type Config struct {
	// APIURL and OpsURL are comma-separated base URLs.
	APIURL, OpsURL string
	// APIKey is the tenant's credential, and OperatorToken the operator's.
	APIKey, OperatorToken string
	// CAFile is a PEM file that replaces the system's certificate authorities.
	CAFile string
}

// Client has a client for each service that the provider calls.
type Client struct {
	Admin         adminv1connect.AdminServiceClient
	SettingsAdmin adminv1connect.SettingsAdminServiceClient
	Settings      flotillav1connect.SettingsServiceClient
	SSO           flotillav1connect.SSOServiceClient
	Tenant        flotillav1connect.TenantServiceClient
	KV            flotillav1connect.KVServiceClient
	Leases        flotillav1connect.LeaseServiceClient
	Queues        flotillav1connect.QueueServiceClient
	Push          flotillav1connect.PushServiceClient
	Triggers      flotillav1connect.TriggerServiceClient
	Schedules     flotillav1connect.ScheduleServiceClient
	Configs       flotillav1connect.ConfigServiceClient
	Registry      flotillav1connect.RegistryServiceClient
	WorkGroups    flotillav1connect.WorkGroupServiceClient
	Auth          flotillav1connect.AuthServiceClient

	// Refreshed is set once a resource has been refreshed. That never happens during an apply, for which Terraform configures
	// the provider again.
	Refreshed atomic.Bool

	// ownKey caches the result of OwnKey.
	ownKey atomic.Pointer[flotillav1.APIKey]
}

const (
	// dialTimeout allows failover from a machine that is switched off.
	dialTimeout      = 5 * time.Second
	responseBytesMax = 64 << 20
)

// New returns a client, which connects on its first call.
func New(cfg Config) (*Client, error) {
	trusted, err := loadCA(cfg.CAFile)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: dialTimeout}).DialContext,
		TLSClientConfig: &tls.Config{RootCAs: trusted, MinVersion: tls.VersionTLS12},
	}
	return newClient(cfg, transport)
}

func newClient(cfg Config, transport http.RoundTripper) (*Client, error) {
	tenant, err := newEndpoint(transport, serverversion.API, "api_url", cfg.APIURL, "api_key", cfg.APIKey)
	if err != nil {
		return nil, err
	}
	ops, err := newEndpoint(transport, serverversion.Ops, "ops_url", cfg.OpsURL, "operator_token", cfg.OperatorToken)
	if err != nil {
		return nil, err
	}
	return &Client{
		Admin:         bind(ops, adminv1connect.NewAdminServiceClient),
		SettingsAdmin: bind(ops, adminv1connect.NewSettingsAdminServiceClient),
		Settings:      bind(tenant, flotillav1connect.NewSettingsServiceClient),
		SSO:           bind(tenant, flotillav1connect.NewSSOServiceClient),
		Tenant:        bind(tenant, flotillav1connect.NewTenantServiceClient),
		KV:            bind(tenant, flotillav1connect.NewKVServiceClient),
		Leases:        bind(tenant, flotillav1connect.NewLeaseServiceClient),
		Queues:        bind(tenant, flotillav1connect.NewQueueServiceClient),
		Push:          bind(tenant, flotillav1connect.NewPushServiceClient),
		Triggers:      bind(tenant, flotillav1connect.NewTriggerServiceClient),
		Schedules:     bind(tenant, flotillav1connect.NewScheduleServiceClient),
		Configs:       bind(tenant, flotillav1connect.NewConfigServiceClient),
		Registry:      bind(tenant, flotillav1connect.NewRegistryServiceClient),
		WorkGroups:    bind(tenant, flotillav1connect.NewWorkGroupServiceClient),
		Auth:          bind(tenant, flotillav1connect.NewAuthServiceClient),
	}, nil
}

// bind creates a service's client.
func bind[C any](e *endpoint, create func(connect.HTTPClient, string, ...connect.ClientOption) C) C {
	return create(e, placeholderURL, connect.WithInterceptors(connect.UnaryInterceptorFunc(retry), e.versionCheck), connect.WithReadMaxBytes(responseBytesMax))
}

// loadCA returns nil, which selects the system's authorities, if there is no file.
func loadCA(file string) (*x509.CertPool, error) {
	if file == "" {
		return nil, nil
	}
	text, err := textfile.Read(file)
	if err != nil {
		return nil, fmt.Errorf("read ca_file: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("ca_file %s contains no PEM certificate", file)
	}
	return pool, nil
}
