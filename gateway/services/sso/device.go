package sso

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/gateway/services/console"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// The node implements device codes itself, because most providers offer them only to public clients.
//
// Issuing a code stores nothing. The device code is an encrypted flow with a random user code. When a person approves
// the user code, the session is stored under an ID that is derived from it, where the polling device finds it.

const (
	deviceClient = "device"
	asDeviceCode = "device"
	pollSeconds  = 2
	// userCodeAlphabet avoids words and lookalike characters (RFC 8628, 6.1).
	userCodeAlphabet = "BCDFGHJKLMNPQRSTVWXZ"
	// A user code has 51 random bits, so that nobody can request codes until one equals another person's. Its check
	// letters depend on the minute of issue, which detects typos and expired codes.
	randomLetters = 12
	checkLetters  = 4
)

// device issues a device code. There is no link that includes the user code, because that would make phishing a
// matter of one click (RFC 8628, 5.4).
func (s *Service) device(ctx context.Context, req *request) error {
	r, err := s.realm(ctx, req.tenant)
	if err != nil {
		return err
	}
	// Each code counts toward the login limit, which bounds the catalog reads that anonymous polls can cause.
	if err := s.cfg.Guard.Limit(req.Peer, "device-code/"+string(req.tenant), func() error { return errBadFlow }); !errors.Is(err, errBadFlow) {
		return err
	}
	now := s.cfg.Now()
	f := &flow{Nonce: rand.Text(), ExpireMS: milliseconds(now.Add(flowLifetime))}
	code := r.userCode(letters(r.derive("user-code", f.Nonce), randomLetters), now)
	f.UserCode = code
	page := s.baseURL(req.tenant) + console.Path + "#/device"
	if req.tenant != "" {
		page += "?tenant=" + string(req.tenant)
	}
	req.writeJSON(http.StatusOK, map[string]any{
		"device_code": r.seal(asDeviceCode, f), "user_code": code[:4] + "-" + code[4:8] + "-" + code[8:12] + "-" + code[12:],
		"verification_uri": page, "expires_in": int(flowLifetime / time.Second), "interval": pollSeconds,
	})
	return nil
}

// redeemDeviceCode gives a polling device its session. The secret is derived from the device code, so that the device
// can repeat a poll whose response was lost.
func (s *Service) redeemDeviceCode(ctx context.Context, req *request, r realm) error {
	f, err := r.open(asDeviceCode, req.form.Get("device_code"), s.cfg.Now())
	if err != nil {
		return &oauthError{codeExpired, "the code has expired: start again"}
	}
	key, credential := auth.NewSessionKey(r.tenant, r.deviceSession(f.UserCode), r.derive("device-secret", f.Nonce))
	session, err := s.cfg.Catalog.Session(ctx, r.tenant, key.ID)
	switch {
	case errors.Is(err, tenancy.ErrUnauthenticated):
		return &oauthError{codePending, "the code has not been entered yet"}
	case err != nil:
		return err
	case session.GetDenial() != "":
		return &oauthError{codeAccessDenied, session.GetDenial()}
	}
	if _, err := s.admit(ctx, req); err != nil {
		return err
	}
	if len(session.GetSecretHash()) == 0 {
		session, err = s.cfg.Catalog.ChangeSession(ctx, r.tenant, key.ID, func(stored signin.Session) bool {
			waiting := len(stored.GetSecretHash()) == 0 && s.active(r.SSORecord, stored)
			if waiting {
				stored.Address = req.Peer
				r.activate(stored, key)
			}
			return waiting
		})
	}
	if err != nil {
		return err
	}
	if !key.Matches(session.GetSecretHash()) {
		return errBadFlow
	}
	s.writeSession(req, r, session, credential)
	return nil
}

func (r realm) deviceSession(userCode string) string {
	return auth.SessionID(r.derive("device-session", userCode))
}

func (r realm) userCode(random string, issued time.Time) string {
	return random + letters(r.derive("check", random+issued.UTC().Format("200601021504")), checkLetters)
}

// parseUserCode normalizes a typed code, and checks that this realm has issued it recently. Like open, it sets flowMaster.
func (r *realm) parseUserCode(typed string, now time.Time) (string, error) {
	code := strings.Map(func(c rune) rune {
		if c < 'A' || c > 'Z' {
			return -1
		}
		return c
	}, strings.ToUpper(typed))
	for _, r.flowMaster = range r.key.All() {
		for age := -time.Minute; len(code) == randomLetters+checkLetters && age <= flowLifetime; age += time.Minute { // another node's clock may be ahead
			if code == r.userCode(code[:randomLetters], now.Add(-age)) {
				return code, nil
			}
		}
	}
	return "", &oauthError{codeInvalidRequest, "the code is mistyped, has expired, or is for another account"}
}

func letters(digest []byte, count int) string {
	const base = uint64(len(userCodeAlphabet))
	text, n := make([]byte, count), binary.BigEndian.Uint64(digest)
	for i := range text {
		text[i], n = userCodeAlphabet[n%base], n/base
	}
	return string(text)
}
