// Package secrets encrypts secrets that the server must store and later use, such as those of push targets.
//
// The cluster's key is in the catalog, and only an encrypted cluster backup contains it. Encrypted secrets can therefore be
// stored with ordinary data. A cluster that restores such a backup keeps its own key, and inherits the other for decryption.
package secrets

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"slices"
)

// KeyBytes is the length of a key.
const KeyBytes = 32

// A Key encrypts with AES-256-GCM. It is safe for concurrent use.
type Key struct {
	aead      cipher.AEAD
	digestKey []byte
	inherited []inheritedKey
}

// inheritedKey is the key of another cluster.
type inheritedKey struct {
	origin string
	aead   cipher.AEAD
}

// NewKey derives a Key from KeyBytes random bytes.
func NewKey(random []byte) (*Key, error) {
	if len(random) != KeyBytes {
		return nil, fmt.Errorf("the key for secrets has %d bytes, expected %d", len(random), KeyBytes)
	}
	block, err := aes.NewCipher(mac(random, []byte("encrypt")))
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	return &Key{aead: aead, digestKey: mac(random, []byte("digest"))}, err
}

// Inherit returns a copy of k that also decrypts what another key has encrypted. origin names the owner of that key.
func (k *Key) Inherit(origin string, random []byte) (*Key, error) {
	other, err := NewKey(random)
	if err != nil {
		return nil, err
	}
	both := *k
	both.inherited = append(slices.Clip(k.inherited), inheritedKey{origin, other.aead})
	return &both, nil
}

// Inherits reports whether k has inherited a key from origin.
func (k *Key) Inherits(origin string) bool {
	return slices.ContainsFunc(k.inherited, func(other inheritedKey) bool { return other.origin == origin })
}

// Encrypt encrypts a secret. The scope names its owner and purpose, and is required to decrypt it.
func (k *Key) Encrypt(scope string, secret []byte) []byte {
	return k.aead.Seal(nil, nil, secret, []byte(scope)) //nolint:gosec // this AEAD generates a random nonce itself
}

// Decrypt reverses Encrypt. It fails if the key or scope differs, or if the data was modified.
func (k *Key) Decrypt(scope string, encrypted []byte) ([]byte, error) {
	secret, err := k.aead.Open(nil, nil, encrypted, []byte(scope))
	for i := 0; err != nil && i < len(k.inherited); i++ {
		secret, err = k.inherited[i].aead.Open(nil, nil, encrypted, []byte(scope))
	}
	if err != nil {
		return nil, fmt.Errorf("decrypt a secret: %w", err)
	}
	return secret, nil
}

// Digest returns a keyed hash, which can be stored without allowing anyone to guess the secrets in data.
func (k *Key) Digest(data []byte) []byte { return mac(k.digestKey, data) }

// String keeps the key out of logs.
func (*Key) String() string { return "[redacted]" }

func mac(key, data []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(data)
	return h.Sum(nil)
}
