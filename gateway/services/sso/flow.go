package sso

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"time"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// flowLifetime is how long a person has to finish a sign-in.
const flowLifetime = 10 * time.Minute

// The purposes of encrypted flows.
const (
	// asState is the `state` parameter that goes to the provider.
	asState = "state"
	// asCode is the authorization code that goes to the client.
	asCode = "code"
)

// A flow is a sign-in in progress. Its JSON names are short, because it travels in URLs.
type flow struct {
	// ReturnTo, State and Challenge are the client's redirect URI, state and PKCE challenge. Only the browser tab or
	// command that started the flow has the matching verifier, so nobody else can finish it.
	ReturnTo  string `json:"r"`
	State     string `json:"s"`
	Challenge string `json:"c"`
	// UserCode is set if the person is signing a device in.
	UserCode string `json:"u,omitempty"`
	// Callback is the redirect URI that the provider was given. Its default differs between nodes.
	Callback string `json:"b"`
	Nonce    string `json:"n"`
	ExpireMS uint64 `json:"e"`
	// Code is the provider's authorization code, after the callback.
	Code string `json:"a,omitempty"`
}

var errBadFlow = &oauthError{codeInvalidGrant, "this sign-in has expired or was not started here: start again"}

func (r realm) seal(purpose string, f *flow) string {
	plain, _ := json.Marshal(f) // strings and numbers always encode
	return base64.RawURLEncoding.EncodeToString(r.flowKey().Encrypt(purpose, plain))
}

// open reverses seal. It rejects a flow that has expired, or belongs to another purpose or realm. It sets flowMaster, so
// that a sign-in continues across a rotation.
func (r *realm) open(purpose, text string, now time.Time) (*flow, error) {
	encrypted, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		return nil, errBadFlow
	}
	for _, r.flowMaster = range r.key.All() {
		f := &flow{}
		plain, err := r.flowKey().Decrypt(purpose, encrypted)
		if err == nil && json.Unmarshal(plain, f) == nil && !clustertime.TimedOut(timeOf(f.ExpireMS), flowLifetime, now) {
			return f, nil
		}
	}
	return nil, errBadFlow
}

// flowKey keeps anonymous requests from using up the nonces of the key that protects stored secrets.
func (r realm) flowKey() *secrets.Key {
	key, _ := secrets.NewKey(r.derive("flow", "")) // a digest has the length of a key
	return key
}

// verifier returns the node's own PKCE verifier, which it uses with the provider.
func (r realm) verifier(f *flow) string {
	return base64.RawURLEncoding.EncodeToString(r.derive("verifier", f.Nonce))
}

// derive returns a value that only the cluster can compute.
func (r realm) derive(purpose, from string) []byte {
	return cmp.Or(r.flowMaster, r.key).Digest([]byte(r.scope(purpose) + "/" + from))
}
