package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"strings"

	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// An API key can also be used as an AWS access key, which consists of an access key ID and a secret. The names in this file
// call that a pair. The AWS SDKs sign each request with the secret, so the server needs the secret itself, not just a hash.
// The secret is derived whenever it is needed, and is never stored.
//
//	FLKA MFRGGZDFMZTWQ2LK    the access key id: the API key's id in upper case
//	4r7c...                  the secret: 40 characters of base32, which need no escaping in a URL
const (
	pairScheme      = "FLKA"
	pairSecretBytes = 25
	// PairKeyBytes is the length of a PairKey.
	PairKeyBytes = 32
)

// PairKey is the cluster's key for deriving AWS secret access keys.
type PairKey struct {
	key []byte
	// inherited holds the keys of rotations, and of the clusters whose backups were restored into this one.
	inherited []PairKey
}

// NewPairKey returns the key that consists of the given random bytes. It fails unless there are exactly PairKeyBytes of them.
func NewPairKey(random []byte) (PairKey, error) {
	if len(random) != PairKeyBytes {
		return PairKey{}, fmt.Errorf("the derivation key for AWS access keys has %d bytes, expected %d", len(random), PairKeyBytes)
	}
	return PairKey{key: random}, nil
}

// ID identifies the key that Secret uses, without revealing it.
func (k PairKey) ID() string { return secrets.ID(k.key) }

// Inherit returns a copy of k that also accepts the secrets of another key.
func (k PairKey) Inherit(other PairKey) PairKey {
	k.inherited = append(slices.Clip(k.inherited), other)
	return k
}

// Secrets yields every secret that an API key may have been issued: that of Secret, followed by those of the inherited keys.
func (k PairKey) Secrets(id string, secretHash []byte) iter.Seq[string] {
	return func(yield func(string) bool) {
		more := yield(k.Secret(id, secretHash))
		for i := 0; more && i < len(k.inherited); i++ {
			more = yield(k.inherited[i].Secret(id, secretHash))
		}
	}
}

// Secret derives the AWS secret access key for an API key. The derivation uses the hash of the API key's secret as well as its
// ID, so a new API key that reuses an ID gets a different AWS secret.
func (k PairKey) Secret(id string, secretHash []byte) string {
	mac := hmac.New(sha256.New, k.key)
	mac.Write([]byte(id))
	mac.Write(secretHash)
	return keyEncoding.EncodeToString(mac.Sum(nil)[:pairSecretBytes])
}

// String returns a placeholder, so that the key is never logged.
func (PairKey) String() string { return "[redacted]" }

// LogValue implements slog.LogValuer. Like String, it returns only a placeholder.
func (k PairKey) LogValue() slog.Value { return slog.StringValue(k.String()) }

// AccessKeyID returns the AWS access key ID for an API key ID.
func AccessKeyID(id string) string { return pairScheme + strings.ToUpper(id) }

// ParseAccessKeyID returns the API key ID that an AWS access key ID stands for. ok is false if the text is not something that
// AccessKeyID could have returned.
func ParseAccessKeyID(text string) (id string, ok bool) {
	id = strings.ToLower(strings.TrimPrefix(text, pairScheme))
	if !ValidID(id) || AccessKeyID(id) != text {
		return "", false
	}
	return id, true
}
