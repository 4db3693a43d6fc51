package oidc_test

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/outbound/oidc"
	"github.com/flotillakv/flotilla/tenancy"
)

const issuerURL = "https://issuer.example.com"

// answers is a fake issuer with one key, k1.
type answers struct{ asked int }

// RoundTrip implements http.RoundTripper.
func (a *answers) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	text := `{"issuer": "` + issuerURL + `", "jwks_uri": "` + issuerURL + `/keys"}`
	if r.URL.Path == "/keys" {
		a.asked++
		text = `{"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k1", "x": "7_BX4k69jrMrjBOPier_DlfnLsHmiQrX4fJVF0_wZx8"}]}`
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(text))}, nil
}

// If a caller is cancelled, the fetch of the issuer's keys must still succeed for later callers. Otherwise anyone could make the fetch
// fail, by sending a token that names the issuer and then disconnecting.
func TestCanceledCallerDoesNotAbortTheFetchOfIssuerKeys(t *testing.T) {
	t.Parallel()
	now := time.Unix(1000, 0)
	issuer := &answers{}
	keys := oidc.New(oidc.Config{Transport: issuer, Log: slog.New(slog.DiscardHandler), Now: func() time.Time { return now }})
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := keys.Find(gone, issuerURL, "k1")
	require.NoError(t, err)
	found, err := keys.Find(t.Context(), issuerURL, "k1")
	require.NoError(t, err)
	require.True(t, found.Has("k1"))

	_, err = keys.Find(t.Context(), issuerURL, "unknown")
	require.NoError(t, err)
	require.Equal(t, 1, issuer.asked, "the keys are not fetched again within 30 s")
	now = now.Add(30 * time.Second)
	_, err = keys.Find(t.Context(), issuerURL, "unknown")
	require.NoError(t, err)
	require.Equal(t, 2, issuer.asked)
}

// Non-public addresses are never dialed. No tenant configuration can change this.
func TestNonPublicAddressesAreNeverDialed(t *testing.T) {
	t.Parallel()
	keys := oidc.New(oidc.Config{Now: time.Now, Log: slog.New(slog.DiscardHandler)})
	// These are all loopback addresses, so that a broken guard cannot make the test connect to another host.
	// issuer_test.go checks the other address ranges without dialing.
	for _, host := range []string{"127.0.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"} {
		_, err := keys.Find(t.Context(), "https://"+host, "")
		require.ErrorIs(t, err, tenancy.ErrIssuerUnreachable, host)
		require.ErrorContains(t, err, "is not public", host)
		require.NotErrorIs(t, err, context.DeadlineExceeded)
	}
}
