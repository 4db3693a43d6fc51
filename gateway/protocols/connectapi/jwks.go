package connectapi

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/flotillakv/flotilla/placement/catalog"
)

const (
	// jwksPath serves the public keys that verify tokens.
	jwksPath = "/.well-known/jwks.json"
	// jwksTimeout is the timeout for reading the keys.
	jwksTimeout = 5 * time.Second
	// jwksAgain is the delay before a failed read is retried.
	jwksAgain = time.Second
)

// jwks serves the public keys that verify the cluster's tokens. The endpoint is unauthenticated, so the response
// is cached and concurrent requests share one read.
type jwks struct {
	read func(context.Context) ([]byte, error)
	now  func() time.Time
	log  *slog.Logger

	// lock protects the fields below. It is a channel so that waiting for it can be canceled.
	lock chan struct{}
	text []byte
	err  error
	next time.Time // when to read again
}

func newJWKS(records *catalog.Catalog, now func() time.Time, log *slog.Logger) *jwks {
	return &jwks{
		read: func(ctx context.Context) ([]byte, error) { return encodeKeys(ctx, records) },
		now:  now, log: log, lock: make(chan struct{}, 1),
	}
}

// ServeHTTP implements http.Handler.
func (j *jwks) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		http.Error(w, "method not allowed: use GET", http.StatusMethodNotAllowed)
		return
	}
	text, err := j.current(r.Context())
	if err != nil {
		if !errors.Is(err, context.Canceled) {
			j.log.Warn("failed to read the token signing keys", "err", err)
		}
		http.Error(w, "the keys are temporarily unavailable: try again", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/jwk-set+json")
	w.Header().Set("Cache-Control", "public, max-age=60")
	_, _ = w.Write(text)
}

// current returns the encoded keys. If a refresh fails, it returns the cached keys.
func (j *jwks) current(ctx context.Context) ([]byte, error) {
	select {
	case j.lock <- struct{}{}:
		defer func() { <-j.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if j.now().Before(j.next) {
		return j.text, j.err
	}
	// Other requests wait for this read, so it continues if this client disconnects.
	reading, cancel := context.WithTimeout(context.WithoutCancel(ctx), jwksTimeout)
	defer cancel()
	text, err := j.read(reading)
	if err == nil {
		j.text, j.err, j.next = text, nil, j.now().Add(signingKeyKept)
		return text, nil
	}
	j.next = j.now().Add(jwksAgain)
	if j.text == nil {
		j.err = err
	}
	return j.text, j.err
}

// encodeKeys reads and encodes the public keys.
func encodeKeys(ctx context.Context, records *catalog.Catalog) ([]byte, error) {
	if _, err := records.SigningKey(ctx); err != nil { // ensures that the list includes the next signing key
		return nil, err
	}
	list, err := records.TokenKeys(ctx)
	if err != nil {
		return nil, err
	}
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{}} // encodes as [] instead of null
	for _, k := range list {
		set.Keys = append(set.Keys, jose.JSONWebKey{Key: k.Public(), KeyID: k.ID, Use: "sig", Algorithm: string(jose.EdDSA)})
	}
	return json.Marshal(set)
}
