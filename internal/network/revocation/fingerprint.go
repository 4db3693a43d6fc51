// Package revocation identifies certificates by fingerprint, and rejects or closes the TLS connections of revoked certificates.
package revocation

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"strings"
)

// Fingerprints holds the SHA-256 fingerprints of a certificate, in lowercase hexadecimal. Revoking either revokes the certificate.
type Fingerprints struct {
	// Key covers the public key. It is preferred, because a renewal keeps the key, and because anyone can turn an ECDSA
	// signature into a second valid signature.
	Key string
	// Certificate covers the whole certificate. Most other tools show this fingerprint.
	Certificate string
}

// Of returns the fingerprints of a certificate.
func Of(leaf *x509.Certificate) Fingerprints {
	key, whole := sha256.Sum256(leaf.RawSubjectPublicKeyInfo), sha256.Sum256(leaf.Raw)
	return Fingerprints{Key: hex.EncodeToString(key[:]), Certificate: hex.EncodeToString(whole[:])}
}

// Parse normalizes a fingerprint that may have colons and uppercase digits, and reports whether it is valid.
func Parse(text string) (fingerprint string, ok bool) {
	sum, err := hex.DecodeString(strings.ReplaceAll(text, ":", ""))
	return hex.EncodeToString(sum), err == nil && len(sum) == sha256.Size
}
