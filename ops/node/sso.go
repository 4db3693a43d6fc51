package node

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strings"

	"github.com/flotillakv/flotilla/gateway/outbound/oidc"
	"github.com/flotillakv/flotilla/gateway/services/sso"
)

func (m *middleware) startSSO(ctx context.Context, issuers *oidc.Keys) (stop func() error) {
	m.sso = sso.New(sso.Config{
		APIURL:  browserURL(cmp.Or(m.cfg.PublicAPIURL, m.ports.get(apiListener).endpoint())),
		OpsURL:  browserURL(cmp.Or(m.cfg.PublicOpsURL, m.ports.get(opsListener).endpoint())),
		Catalog: m.routing.catalog, Issuers: issuers, Dial: m.cfg.System.DialTarget, Guard: m.loginLimiter, Meter: m.routing.meter, Now: m.cfg.System.Now, Log: m.log,
	})
	return func() error {
		ctx, cancel := m.life.stopContext(ctx, clientsDeadline)
		defer cancel()
		m.sso.Stop(ctx)
		return nil
	}
}

// browserURL spells a URL as browsers do, because redirect URIs are compared exactly.
func browserURL(text string) string {
	at, err := url.Parse(text)
	if err != nil {
		return text
	}
	at.Host = strings.TrimSuffix(strings.ToLower(at.Host), map[string]string{"http": ":80", "https": ":443"}[at.Scheme])
	return at.String()
}

func checkPublicURL(flag, text string) error {
	at, err := url.Parse(text)
	if text == "" || err == nil && at.Host != "" && at.User == nil && !strings.ContainsAny(text, "?#") && (at.Scheme == "https" || at.Scheme == "http" && isLoopback(at.Hostname())) {
		return nil
	}
	return fmt.Errorf("--%s is %q, but must be an HTTPS URL such as https://kv.example.com", flag, text)
}
