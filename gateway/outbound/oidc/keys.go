package oidc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/flotillakv/flotilla/gateway/outbound/egress"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

const (
	// keptFor is how long keys are used without being fetched again.
	keptFor = 10 * time.Minute
	// askEvery is the minimum time between fetches from an issuer, even after an unknown key or a failure.
	askEvery = 30 * time.Second
	// issuersKept is the size of the LRU cache of issuers.
	issuersKept = 10_000
	// fetchTimeout bounds one fetch, of two documents.
	fetchTimeout = 5 * time.Second
	// documentBytesMax is the largest document that is read.
	documentBytesMax = 256 << 10
	// fetchesMax bounds the fetches at the same time.
	fetchesMax = 32
)

// Config configures key fetching.
type Config struct {
	// AllowPrivate allows issuers at non-public addresses.
	AllowPrivate bool
	// Transport sends the requests. The default allows only public addresses.
	Transport http.RoundTripper
	// Dial, if set, replaces the dialer of the default transport when AllowPrivate is set. It is only for tests.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Now is the clock.
	Now func() time.Time
	// Log reports failed fetches, at most every 30 s per issuer.
	Log *slog.Logger
}

// Keys are the keys of issuers. Safe for concurrent use.
type Keys struct {
	client *http.Client
	now    func() time.Time
	log    *slog.Logger
	slots  chan struct{}

	mu     sync.Mutex
	issuer *simplelru.LRU[string, *issuer]
}

// issuer is the keys of one issuer.
type issuer struct {
	// asking is held during a fetch, so that callers share it.
	asking chan struct{}

	mu    sync.Mutex
	keys  *auth.IssuerKeys // nil before the first that were had
	had   time.Time
	asked time.Time
	// failed is set if the last fetch failed.
	failed bool
}

// New returns an empty key cache.
func New(cfg Config) *Keys {
	kept, _ := simplelru.NewLRU[string, *issuer](issuersKept, nil) // it fails for a size of 0 alone
	transport := cfg.Transport
	if transport == nil {
		dialer := &net.Dialer{Timeout: fetchTimeout, Control: egress.Guard{}.Control}
		dial := dialer.DialContext
		if cfg.AllowPrivate {
			dialer.Control = nil
			if cfg.Dial != nil {
				dial = cfg.Dial
			}
		}
		transport = &http.Transport{
			DialContext: dial, ForceAttemptHTTP2: true, MaxIdleConns: fetchesMax, IdleConnTimeout: time.Minute,
			ResponseHeaderTimeout: fetchTimeout, MaxResponseHeaderBytes: 64 << 10,
		}
	}
	return &Keys{
		now: cfg.Now, log: cfg.Log, issuer: kept, slots: make(chan struct{}, fetchesMax),
		client: &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }},
	}
}

// Find returns an issuer's keys, which include id if the issuer has it. It fails with
// tenancy.ErrIssuerUnreachable, or if ctx is done during another caller's fetch. Its own fetch ignores ctx
// and takes at most 5 s.
func (k *Keys) Find(ctx context.Context, url, id string) (*auth.IssuerKeys, error) {
	i := k.of(url)
	if keys, known := i.usable(k.now(), id); known {
		return keys.orUnreachable()
	}
	if err := i.begin(ctx); err != nil {
		return nil, err
	}
	defer func() { <-i.asking }()
	if keys, known := i.usable(k.now(), id); known { // another caller fetched them
		return keys.orUnreachable()
	}
	fetched, err := k.fetch(ctx, url)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.asked = k.now()
	if i.failed = err != nil; i.failed {
		k.log.Info("failed to fetch the keys of an issuer", "issuer", url, "err", err)
	} else {
		i.keys, i.had = fetched, i.asked
	}
	if i.keys == nil {
		return nil, fmt.Errorf("%w: %w", tenancy.ErrIssuerUnreachable, err)
	}
	return i.keys, nil // stale keys beat none, and tokens expire anyway
}

// Client returns a new client for other requests to issuers. It allows the same addresses, and follows no redirects.
func (k *Keys) Client() *http.Client { return new(*k.client) }

// Failed reports whether the last fetch of an issuer's keys was in vain. Keys from before
// may still be in use.
func (k *Keys) Failed(url string) bool {
	k.mu.Lock()
	i, ok := k.issuer.Peek(url)
	k.mu.Unlock()
	if !ok {
		return false
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.failed
}

// begin waits for any running fetch. If there is none, even a canceled caller proceeds.
func (i *issuer) begin(ctx context.Context) error {
	select {
	case i.asking <- struct{}{}:
		return nil
	default:
	}
	select {
	case i.asking <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for the keys of an issuer: %w", ctx.Err())
	}
}

func (k *Keys) of(url string) *issuer {
	k.mu.Lock()
	defer k.mu.Unlock()
	found, ok := k.issuer.Get(url)
	if !ok {
		found = &issuer{asking: make(chan struct{}, 1)}
		k.issuer.Add(url, found)
	}
	return found
}

// had are keys that may not have been had yet.
type had struct{ *auth.IssuerKeys }

func (h had) orUnreachable() (*auth.IssuerKeys, error) {
	if h.IssuerKeys == nil {
		return nil, tenancy.ErrIssuerUnreachable
	}
	return h.IssuerKeys, nil
}

// usable returns the keys and whether to use them: they are fresh and include id, or it is too early to
// fetch again.
func (i *issuer) usable(now time.Time, id string) (keys had, known bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	lately := !i.asked.IsZero() && now.Sub(i.asked) < askEvery
	return had{i.keys}, lately || i.keys != nil && now.Sub(i.had) < keptFor && i.keys.Has(id)
}

// fetch fetches an issuer's keys. It continues if its caller is canceled, because all callers share the
// result until the next fetch.
func (k *Keys) fetch(ctx context.Context, issuer string) (*auth.IssuerKeys, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), fetchTimeout)
	defer cancel()
	select {
	case k.slots <- struct{}{}:
		defer func() { <-k.slots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	text, err := k.get(ctx, strings.TrimRight(issuer, "/")+"/.well-known/openid-configuration")
	if err != nil {
		return nil, err
	}
	var found struct {
		Issuer string `json:"issuer"`
		JWKS   string `json:"jwks_uri"`
	}
	if err := json.Unmarshal(text, &found); err != nil {
		return nil, fmt.Errorf("read the discovery document: %w", err)
	}
	if found.Issuer != issuer {
		return nil, errors.New("the discovery document belongs to another issuer")
	}
	// Only a sign-in provider on loopback can be an HTTP issuer.
	if at, err := url.Parse(found.JWKS); err != nil || at.Scheme != "https" && !strings.HasPrefix(issuer+"/", "http://"+at.Host+"/") {
		return nil, errors.New("the discovery document has no HTTPS jwks_uri")
	}
	if text, err = k.get(ctx, found.JWKS); err != nil {
		return nil, err
	}
	return auth.ParseIssuerKeys(text)
}

func (k *Keys) get(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", "application/json")
	response, err := k.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s returned %s", url, response.Status)
	}
	text, err := io.ReadAll(io.LimitReader(response.Body, documentBytesMax+1))
	if err == nil && len(text) > documentBytesMax {
		return nil, fmt.Errorf("%s returned more than %d bytes", url, documentBytesMax)
	}
	return text, err
}
