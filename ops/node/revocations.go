package node

import (
	"context"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/network/revocation"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// certificatesEvery is how often a node compares its certificates with its record.
const certificatesEvery = 3 * time.Second

// closeRevoked closes the connections of each certificate that is revoked, until ctx is done.
func (c *certificates) closeRevoked(ctx context.Context) error {
	var enforced *internalv1.RevocationsRecord
	c.directory.OnChange(ctx, func(records *internalv1.Directory) {
		if records.GetRevocations() != enforced {
			enforced = records.GetRevocations()
			c.guard.CloseRevoked()
		}
	})
	return nil
}

// fingerprints identifies the node's current certificates.
func (c *certificates) fingerprints() (list []*internalv1.NodeCertificate) {
	for _, cert := range c.loaded {
		f := revocation.Of(cert.identity.Leaf())
		if !slices.ContainsFunc(list, func(other *internalv1.NodeCertificate) bool { return other.GetFingerprint() == f.Certificate }) {
			list = append(list, &internalv1.NodeCertificate{KeyFingerprint: f.Key, Fingerprint: f.Certificate})
		}
	}
	return list
}

// recordCertificates keeps the node's record up to date when it reloads a certificate, because that record decides which
// certificates can be revoked.
func (r *registration) recordCertificates(ctx context.Context) error {
	ctx = audit.WithAct(ctx, audit.Act{Actor: "node:" + r.cfg.Name, Procedure: "reload-certificate"})
	for range pacing.Every(ctx, certificatesEvery) {
		current := r.peers.ports.certs.fingerprints()
		if !r.isRegistered() || !r.isMember() || cluster.SameCertificates(r.directory.Node(r.id()).GetCertificates(), current) {
			continue
		}
		writing, cancel := context.WithTimeout(ctx, registerTimeoutMax)
		if err := r.routing.catalog.SetNodeCertificates(writing, r.id(), current); err != nil && ctx.Err() == nil {
			r.log.Warn("cannot record a new certificate in the catalog, will retry", "err", err)
		}
		cancel()
	}
	return nil
}
