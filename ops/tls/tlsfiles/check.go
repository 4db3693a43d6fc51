package tlsfiles

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/shards/raft/transport"
)

// readPair reads a certificate with its key, good for a server at the time.
func readPair(files Files, now time.Time) (*tls.Certificate, error) {
	certPEM, err := textfile.Read(files.Cert.Value)
	if err != nil {
		return nil, files.Cert.wrong(err, adviceMake)
	}
	keyPEM, err := textfile.Read(files.Key.Value)
	if err != nil {
		return nil, files.Key.wrong(err, "copy the key from where the certificate was created")
	}
	chain := certificates(certPEM)
	if len(chain) == 0 {
		return nil, files.Cert.wrong(errors.New("no PEM certificate found"), adviceMake)
	}
	if isEncrypted(keyPEM) {
		return nil, files.Key.wrong(errors.New("the key is encrypted, and a node cannot prompt for its password"),
			"decrypt it with 'openssl pkey -in FILE -out NEW-FILE', and restrict access to the new file")
	}
	certPEM, chain = ownFirst(chain, certPEM, keyPEM)
	leaf, err := x509.ParseCertificate(chain[0])
	if err != nil {
		return nil, files.Cert.wrong(fmt.Errorf("cannot parse the certificate: %w", err), adviceMake)
	}
	if err := checkServer(files.Cert, leaf, now); err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, files.Key.wrong(fmt.Errorf("the key does not match %s: %w", files.Cert.Value, err),
			"use a matching certificate and key")
	}
	return &pair, nil
}

// ownFirst puts the certificate of a key before those that vouch for it: some tools write them the other way
// round. If the key is of none of them all stays as it is.
func ownFirst(chain [][]byte, certPEM, keyPEM []byte) ([]byte, [][]byte) {
	for i, own := range chain {
		ordered := append([][]byte{own}, slices.Concat(chain[:i], chain[i+1:])...)
		var text []byte
		for _, der := range ordered {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
		}
		if _, err := tls.X509KeyPair(text, keyPEM); err == nil {
			return text, ordered
		}
	}
	return certPEM, chain
}

// isEncrypted reports whether a key in PEM needs a password.
func isEncrypted(keyPEM []byte) bool {
	for {
		var block *pem.Block
		if block, keyPEM = pem.Decode(keyPEM); block == nil {
			return false
		}
		if block.Type == "ENCRYPTED PRIVATE KEY" || strings.Contains(block.Headers["Proc-Type"], "ENCRYPTED") {
			return true
		}
	}
}

// checkServer rejects a certificate that no client would accept.
func checkServer(file Setting, leaf *x509.Certificate, now time.Time) error {
	switch {
	case now.After(leaf.NotAfter):
		return file.wrong(fmt.Errorf("the certificate expired at %s", leaf.NotAfter.UTC().Format(time.RFC3339)), adviceRenew(leaf))
	case now.Before(leaf.NotBefore):
		return file.wrong(fmt.Errorf("the certificate is not valid until %s", leaf.NotBefore.UTC().Format(time.RFC3339)), "check this machine's clock")
	case isClientOnly(leaf):
		return file.wrong(errors.New("this is a client certificate"), adviceMake)
	case len(leaf.DNSNames)+len(leaf.IPAddresses) == 0:
		return file.wrong(errors.New("the certificate has no host names or IP addresses"), adviceMake)
	}
	return nil
}

// isClientOnly reports whether a certificate's usages exclude servers.
func isClientOnly(leaf *x509.Certificate) bool {
	return len(leaf.ExtKeyUsage) > 0 && !slices.ContainsFunc(leaf.ExtKeyUsage, func(use x509.ExtKeyUsage) bool {
		return use == x509.ExtKeyUsageServerAuth || use == x509.ExtKeyUsageAny
	})
}

// checkNode rejects a certificate that peers would not accept.
func checkNode(files Files, pair *tls.Certificate, roots *x509.CertPool, now time.Time) error {
	leaf := pair.Leaf
	if err := transport.VerifyNode(tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}}); err != nil {
		return files.Cert.wrong(err, adviceAnew(leaf))
	}
	between := x509.NewCertPool()
	for _, der := range pair.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			between.AddCert(c)
		}
	}
	_, err := leaf.Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: between, CurrentTime: now,
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	if err != nil {
		return files.Cert.wrong(fmt.Errorf("the certificate cannot be verified with the CA in %s: %w", files.CA.Value, err),
			adviceAnew(leaf)+" in that CA's directory")
	}
	return nil
}

// adviceRenew is the command that makes a certificate last longer.
func adviceRenew(leaf *x509.Certificate) string {
	return fmt.Sprintf("renew it with 'flotilla cert node %s --renew' on the machine that has the CA, and copy it here",
		cmp.Or(leaf.Subject.CommonName, "NAME"))
}

// adviceAnew is the command that makes a node's certificate for the same hosts.
func adviceAnew(leaf *x509.Certificate) string {
	hosts := slices.Clone(leaf.DNSNames)
	for _, ip := range leaf.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	if len(hosts) == 0 {
		hosts = []string{"HOST"}
	}
	return fmt.Sprintf("create one with 'flotilla cert node %s --host %s'",
		cmp.Or(leaf.Subject.CommonName, "NAME"), strings.Join(hosts, ","))
}

// readAuthority reads the certificates that vouch for others, of which at least
// one must be good at the time.
func readAuthority(file Setting, now time.Time) (pool *x509.CertPool, ends time.Time, err error) {
	text, err := textfile.Read(file.Value)
	if err != nil {
		return nil, time.Time{}, file.wrong(err, adviceCA)
	}
	pool, good := x509.NewCertPool(), 0
	why := errors.New("no PEM certificate found")
	for _, der := range certificates(text) {
		c, err := x509.ParseCertificate(der)
		switch {
		case err != nil:
			return nil, time.Time{}, file.wrong(fmt.Errorf("cannot parse a certificate: %w", err), adviceCA)
		case !c.IsCA:
			why = errors.New("this is not a CA certificate")
		case now.After(c.NotAfter):
			why = fmt.Errorf("the CA expired at %s", c.NotAfter.UTC().Format(time.RFC3339))
		default:
			pool.AddCert(c)
			good++
			if c.NotAfter.After(ends) {
				ends = c.NotAfter
			}
		}
	}
	if good == 0 {
		return nil, time.Time{}, file.wrong(why, adviceCA)
	}
	return pool, ends, nil
}

// certificates are the certificates of a text in PEM, in its order.
func certificates(text []byte) [][]byte {
	var list [][]byte
	for {
		var block *pem.Block
		block, text = pem.Decode(text)
		if block == nil {
			return list
		}
		if block.Type == "CERTIFICATE" {
			list = append(list, block.Bytes)
		}
	}
}
