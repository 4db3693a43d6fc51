package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/node/diagnosis"
	"github.com/flotillakv/flotilla/ops/tls/tlsfiles"
)

// TLS configures the certificates of a node's ports, as PEM files.
type TLS struct {
	// Dir contains ca.crt, node-NAME.crt and node-NAME.key, as written by 'flotilla cert'. Ports without their own
	// certificate use it.
	Dir string
	// Cluster is for the ports between nodes, and its CA must have signed all node certificates. The optional CAs of
	// API and Etcd authenticate clients whose common name is KEY-ID or TENANT/NAMESPACE/KEY-ID.
	API, Etcd, Ops, Cluster CertFiles
}

// CertFiles holds the paths of a certificate, its private key, and a CA certificate.
type CertFiles struct{ CertFile, KeyFile, CAFile string }

// A certSpec describes a certificate in the listener table.
type certSpec struct {
	// name is the NAME in --NAME-cert-file and --NAME-key-file, and title says what the certificate is for.
	name, title string
	// clientNames says what the common name of a client certificate must be. It adds --NAME-client-ca-file.
	clientNames string
	// mutual requires a node certificate on both sides, and adds --NAME-ca-file. Otherwise, config must be set.
	mutual bool
	config func(*tlsfiles.Identity) *tls.Config
}

func (s certSpec) caFlag() string {
	if s.clientNames != "" {
		return s.name + "-client-ca-file"
	}
	return s.name + "-ca-file"
}

func (s certSpec) flags() []Flag {
	flags := []Flag{
		{Name: s.name + "-cert-file", Usage: "PEM certificate that enables TLS for " + s.title},
		{Name: s.name + "-key-file", Usage: "PEM private key for --" + s.name + "-cert-file"},
	}
	if s.mutual {
		flags = append(flags, Flag{Name: s.caFlag(), Usage: "PEM CA for node certificates"})
	} else if s.clientNames != "" {
		flags = append(flags, Flag{Name: s.caFlag(), Usage: "PEM CA for client certificates, whose common name is " + s.clientNames})
	}
	return flags
}

// certSpecs returns the distinct certificates of the listener table.
func (c Config) certSpecs() (specs []certSpec) {
	for _, l := range c.listeners() {
		if !slices.ContainsFunc(specs, func(s certSpec) bool { return s.name == l.cert.name }) {
			specs = append(specs, l.cert)
		}
	}
	return specs
}

func (c Config) certFiles(s certSpec) tlsfiles.Files {
	setting := func(flag string) tlsfiles.Setting { return tlsfiles.Setting{Flag: "--" + flag, Value: c.setting(flag)} }
	return tlsfiles.Files{Cert: setting(s.name + "-cert-file"), Key: setting(s.name + "-key-file"), CA: setting(s.caFlag())}
}

func (c Config) encrypted(s certSpec) bool { return c.TLS.Dir != "" || c.certFiles(s).Cert.Value != "" }

func (c Config) checkCertificates() error {
	var errs []error
	for _, s := range c.certSpecs() {
		files := c.certFiles(s)
		if s.clientNames != "" && files.Cert.Value == "" && c.TLS.Dir != "" {
			files.CA.Value = "" // it is used with the certificate from the directory
		}
		errs = append(errs, files.Validate())
		if s.mutual && files.Cert.Value != "" && files.CA.Value == "" {
			errs = append(errs, fmt.Errorf("%s requires %s, which nodes use to verify each other", files.Cert.Flag, files.CA.Flag))
		}
	}
	return errors.Join(errs...)
}

// certificates loads the node's certificates, and monitors their expiry.
type certificates struct {
	*localNode
	loaded []loadedCert
}

type loadedCert struct {
	name string
	tlsConfigs
}

// tlsConfigs is zero for an unencrypted port. clientTLS is set only for mutual TLS.
type tlsConfigs struct {
	identity       *tlsfiles.Identity
	tls, clientTLS *tls.Config
}

func (c *certificates) load(context.Context) (func() error, error) { return noStop, c.read() }

func (c *certificates) read() (err error) {
	for _, s := range c.cfg.certSpecs() {
		if !c.cfg.encrypted(s) {
			continue
		}
		cert := loadedCert{name: s.name}
		if cert.identity, err = c.loadIdentity(c.cfg.certFiles(s)); err != nil {
			return err
		}
		if !s.mutual {
			cert.tls = s.config(cert.identity)
		} else if cert.tls, cert.clientTLS, err = cert.identity.Nodes(); err != nil {
			return err
		}
		if cert.tls.ClientAuth != tls.NoClientCert {
			cert.tls = c.guard.Server(cert.tls)
		}
		c.loaded = append(c.loaded, cert)
	}
	return nil
}

// loadIdentity loads a port's own certificate, or else the one in the certificate directory.
func (c *certificates) loadIdentity(files tlsfiles.Files) (_ *tlsfiles.Identity, err error) {
	if ca := files.CA; files.Cert.Value == "" {
		files, err = tlsfiles.InDir(tlsfiles.Setting{Flag: "--cert-dir", Value: c.cfg.TLS.Dir}, tlsfiles.Setting{Flag: "--node-name", Value: c.cfg.Name})
		if err != nil {
			return nil, err
		}
		if ca.Value != "" {
			files.CA = ca
		}
	}
	return tlsfiles.Load(files, tlsfiles.Env{Now: time.Now, Log: c.log})
}

func (c *certificates) get(s certSpec) tlsConfigs {
	if i := slices.IndexFunc(c.loaded, func(cert loadedCert) bool { return cert.name == s.name }); i >= 0 {
		return c.loaded[i].tlsConfigs
	}
	return tlsConfigs{}
}

const (
	expiryCheckInterval = time.Hour
	expiryWarnInterval  = 24 * time.Hour
)

// expiryMonitor tracks when certificates expire. A cluster's certificates are usually issued on the same day, so
// they expire together, and all connections between nodes then fail.
type expiryMonitor struct {
	byPort map[string]func() time.Time
	log    *slog.Logger
	warned map[string]time.Time
}

// watchExpiry exports the expiry times as metrics, and warns as they approach.
func (c *certificates) watchExpiry(ctx context.Context) error {
	e := &expiryMonitor{byPort: make(map[string]func() time.Time), log: c.log, warned: make(map[string]time.Time)}
	for _, cert := range c.loaded {
		e.byPort[cert.name] = cert.identity.Ends
	}
	if len(e.byPort) == 0 {
		return nil
	}
	e.register(c.metrics)
	for range pacing.Every(ctx, expiryCheckInterval) {
		e.check(time.Now())
	}
	return nil
}

// register reads the certificates at each scrape, so that an alert resolves right after a renewal.
func (e *expiryMonitor) register(metrics prometheus.Registerer) {
	for port, ends := range e.byPort {
		metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name:        "flotilla_node_certificate_end_timestamp_seconds",
			Help:        "Unix time at which a port's certificate or its CA expires, whichever is earlier.",
			ConstLabels: prometheus.Labels{"port": port},
		}, func() float64 { return float64(ends().Unix()) }))
	}
}

func (e *expiryMonitor) check(now time.Time) {
	for port, ends := range e.byPort {
		end := ends()
		if end.Sub(now) > diagnosis.CertificateNotice || now.Sub(e.warned[port]) < expiryWarnInterval {
			continue
		}
		e.warned[port] = now
		e.log.Warn("a certificate or its CA expires soon: renew it with 'flotilla cert node --renew'; no restart is needed",
			"port", port, "not_after", end, "days_left", int(end.Sub(now).Hours()/24))
	}
}

func (c *certificates) describe() []Certificate {
	list := []Certificate{}
	for _, cert := range c.loaded {
		leaf := cert.identity.Leaf()
		hosts := append([]string{}, leaf.DNSNames...)
		for _, address := range leaf.IPAddresses {
			hosts = append(hosts, address.String())
		}
		list = append(list, Certificate{cert.name, leaf.Subject.String(), leaf.Issuer.String(), hosts, leaf.NotBefore, leaf.NotAfter, cert.identity.Ends()})
	}
	return list
}
