// Package secrets encrypts secrets that the server must store and later use, such as those of push targets.
//
// The cluster's key is in the catalog, and only an encrypted cluster backup contains it. Encrypted secrets can therefore be
// stored with ordinary data. A cluster that restores such a backup keeps its own key, and inherits the other for decryption.
// A rotation inherits the replaced key in the same way. RootKeys encrypt the cluster's keys themselves.
package secrets

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
)

// KeyBytes is the length of a key.
const KeyBytes = 32

// A Key encrypts with AES-256-GCM. It is safe for concurrent use.
type Key struct {
	id        string
	aead      cipher.AEAD
	digestKey []byte
	// inherited holds the keys from other clusters and from rotations.
	inherited []*Key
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
	return &Key{id: ID(random), aead: aead, digestKey: mac(random, []byte("digest"))}, err
}

// idBytes is the length of a key's ID before it is encoded.
const idBytes = 8

// ID identifies a key without revealing it.
func ID(random []byte) string { return hex.EncodeToString(mac(random, []byte("id"))[:idBytes]) }

// ID identifies the key that Encrypt uses.
func (k *Key) ID() string { return k.id }

// All returns k, followed by the keys that it has inherited.
func (k *Key) All() []*Key { return append([]*Key{k}, k.inherited...) }

// Inherit returns a copy of k that also decrypts what another key has encrypted.
func (k *Key) Inherit(random []byte) (*Key, error) {
	other, err := NewKey(random)
	if err != nil {
		return nil, err
	}
	both := *k
	both.inherited = append(slices.Clip(k.inherited), other)
	return &both, nil
}

// Encrypt encrypts a secret. The scope names its owner and purpose, and is required to decrypt it.
func (k *Key) Encrypt(scope string, secret []byte) []byte {
	return k.aead.Seal(nil, nil, secret, []byte(scope)) //nolint:gosec // this AEAD generates a random nonce itself
}

// Decrypt reverses Encrypt. It fails if the key or scope differs, or if the data was modified.
func (k *Key) Decrypt(scope string, encrypted []byte) ([]byte, error) {
	secret, _, err := k.Open(scope, encrypted)
	return secret, err
}

// Open is like Decrypt, but also returns the ID of the key that had encrypted the secret.
func (k *Key) Open(scope string, encrypted []byte) (secret []byte, id string, err error) {
	for _, key := range k.All() {
		if secret, err = key.aead.Open(nil, nil, encrypted, []byte(scope)); err == nil {
			return secret, key.id, nil
		}
	}
	return nil, "", fmt.Errorf("decrypt a secret: %w", err)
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
