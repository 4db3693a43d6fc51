package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// authority issues the certificates of one run. All servers authenticate clients by certificate, as is usual with kube-apiserver.
type authority struct {
	dir    string
	own    *x509.Certificate
	key    *ecdsa.PrivateKey
	server identity
}

// identity holds the file paths of a certificate.
type identity struct{ CA, Cert, Key string }

func (i identity) clientConfig() (*tls.Config, error) {
	return transport.TLSInfo{TrustedCAFile: i.CA, CertFile: i.Cert, KeyFile: i.Key}.ClientConfig()
}

func newAuthority(dir string) (a *authority, err error) {
	a = &authority{dir: dir}
	if _, err := a.issue("ca", "planes"); err != nil {
		return nil, err
	}
	a.server, err = a.issue("server", "server")
	return a, err
}

// issue creates a certificate for servers and clients. The first call creates the CA certificate.
func (a *authority) issue(file, commonName string) (identity, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return identity{}, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: commonName}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, BasicConstraintsValid: true,
	}
	if a.own == nil {
		template.IsCA, template.KeyUsage = true, x509.KeyUsageCertSign
		a.own, a.key = template, key
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, a.own, key.Public(), a.key)
	if err != nil {
		return identity{}, err
	}
	secret, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return identity{}, err
	}
	i := identity{CA: filepath.Join(a.dir, "ca.crt"), Cert: filepath.Join(a.dir, file+".crt"), Key: filepath.Join(a.dir, file+".key")}
	return i, errors.Join(
		os.WriteFile(i.Cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), 0o600),
		os.WriteFile(i.Key, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: secret}), 0o600),
	)
}
