package joinsecret

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"time"
)

// serverName is the name in every node's certificate. The secret proves membership, so addresses do not matter.
const serverName = "node.flotilla.invalid"

// tlsConfigs returns mutual TLS configurations with which two nodes connect if they have any secret in common.
//
// Each secret determines the key of a root CA. The node's certificate comes from an intermediate CA that all of its roots have
// signed, so that one chain proves all of its secrets.
func tlsConfigs(list []*secret) (server, client *tls.Config, err error) {
	issuer, issuerKey := authority("Flotilla node"), ed25519.NewKeyFromSeed(generate(false).random)
	leaf, leafKey := template(serverName), ed25519.NewKeyFromSeed(generate(false).random)
	leaf.DNSNames, leaf.KeyUsage = []string{serverName}, x509.KeyUsageDigitalSignature
	leaf.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	if leaf, err = sign(leaf, leafKey, issuer, issuerKey); err != nil {
		return nil, nil, err
	}
	chain := &tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: leafKey, Leaf: leaf}
	roots := x509.NewCertPool()
	for _, s := range list {
		root, rootKey, err := rootOf(s)
		if err != nil {
			return nil, nil, err
		}
		signed, err := sign(issuer, issuerKey, root, rootKey)
		if err != nil {
			return nil, nil, err
		}
		roots.AddCert(root)
		chain.Certificate = append(chain.Certificate, signed.Raw)
	}
	server = &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{*chain},
		ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: roots, SessionTicketsDisabled: true,
	}
	client = &tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: roots, ServerName: serverName,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return chain, nil },
	}
	return server, client, nil
}

// rootOf derives a secret's CA. Its name and its key must be the same in every release.
func rootOf(s *secret) (*x509.Certificate, ed25519.PrivateKey, error) {
	seed, err := hkdf.Key(sha256.New, s.random, nil, "flotilla join secret: certificate authority", ed25519.SeedSize)
	if err != nil {
		return nil, nil, fmt.Errorf("derive a key from the join secret: %w", err)
	}
	root, key := authority("Flotilla join secret "+s.id()), ed25519.NewKeyFromSeed(seed)
	root, err = sign(root, key, root, key)
	return root, key, err
}

// template returns a certificate that is always valid, so that a wrong clock cannot separate nodes.
func template(name string) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
	}
}

func authority(name string) *x509.Certificate {
	c := template(name)
	c.IsCA, c.BasicConstraintsValid, c.KeyUsage = true, true, x509.KeyUsageCertSign
	return c
}

func sign(c *x509.Certificate, key ed25519.PrivateKey, parent *x509.Certificate, parentKey ed25519.PrivateKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, c, parent, key.Public(), parentKey)
	if err != nil {
		return nil, fmt.Errorf("create a certificate from the join secret: %w", err)
	}
	return x509.ParseCertificate(der)
}
