package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/network/revocation"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// revocationsMax limits the certificates that operators revoke, because they are part of the Directory.
const revocationsMax = 1000

var (
	errFingerprint        = mvcc.Invalid("fingerprint", "must be a SHA-256 fingerprint of 64 hexadecimal digits")
	errTooManyRevocations = rules.StateError(fmt.Sprintf("a cluster can have at most %d revoked certificates", revocationsMax),
		"delete the revocations of expired certificates with `flotilla cert unrevoke`")
)

// IsRevoked reports whether an operator has revoked a certificate fingerprint.
func (d *Directory) IsRevoked(fingerprint string) bool {
	_, revoked := d.Records().GetRevocations().GetTimesMs()[fingerprint]
	return revoked
}

// RevokeCertificate revokes a node or client certificate, unless a node that has not been removed uses it. It is idempotent.
func (c *Topology) RevokeCertificate(ctx context.Context, fingerprint string) error {
	fingerprint, ok := revocation.Parse(fingerprint)
	if !ok {
		return errFingerprint
	}
	return c.ChangeRecords(ctx, func(records *Records, t *Change) (subject, detail string, err error) {
		subject = records.keyFingerprint(fingerprint)
		if users := records.nodesUsing(subject); len(users) > 0 {
			return "", "", rules.StateError("the certificate is in use by "+audit.JoinTruncated(users, ", ", audit.ListBytesMax),
				"remove those nodes, or give them a certificate with a new key")
		}
		revoked := records.revocations()
		if _, done := revoked.GetTimesMs()[subject]; done {
			return "", "", nil
		}
		rules.AddTo(&revoked.TimesMs, subject, c.clock.NowMS())
		return subject, "certificate revoked", t.putRevocations(revoked)
	})
}

// UnrevokeCertificate deletes a revocation. It fails if there is none.
func (c *Topology) UnrevokeCertificate(ctx context.Context, fingerprint string) error {
	fingerprint, ok := revocation.Parse(fingerprint)
	if !ok {
		return errFingerprint
	}
	return c.ChangeRecords(ctx, func(records *Records, t *Change) (subject, detail string, err error) {
		revoked := records.revocations()
		for _, subject := range []string{fingerprint, records.keyFingerprint(fingerprint)} {
			if _, found := revoked.GetTimesMs()[subject]; found {
				delete(revoked.TimesMs, subject)
				return subject, "certificate revocation deleted", t.putRevocations(revoked)
			}
		}
		return "", "", rules.StateError("this fingerprint is not revoked", "see `flotilla cert list`")
	})
}

// SetNodeCertificates records the certificates that a running node has reloaded. It returns ErrNodeNotFound or ErrNodeRemoved.
func (c *Topology) SetNodeCertificates(ctx context.Context, id string, certificates []*internalv1.NodeCertificate) error {
	return c.ChangeRecords(ctx, func(records *Records, t *Change) (subject, detail string, err error) {
		_, node, err := records.FindNode(id)
		if err != nil || SameCertificates(node.GetCertificates(), certificates) {
			return "", "", err
		}
		node.Certificates = certificates
		t.PutNode(id, node)
		t.PutCluster(records.Directory.GetCluster()) // see putRevocations
		return node.GetName(), "node " + id + " now has " + DescribeCertificates(certificates), nil
	})
}

// SameCertificates reports whether two lists of certificates are equal.
func SameCertificates(a, b []*internalv1.NodeCertificate) bool {
	return slices.EqualFunc(a, b, func(a, b *internalv1.NodeCertificate) bool { return proto.Equal(a, b) })
}

// DescribeCertificates names a node's certificates for the audit log.
func DescribeCertificates(certificates []*internalv1.NodeCertificate) string {
	if len(certificates) == 0 {
		return "no certificate"
	}
	var names []string
	for _, c := range certificates {
		names = append(names, "certificate "+c.GetKeyFingerprint())
	}
	return strings.Join(names, ", ")
}

// RestoreRevocations adds the revocations of another cluster's backup, except those that would cut off a node of this cluster.
func (c *Topology) RestoreRevocations(ctx context.Context, backup *internalv1.ClusterBackupState, dryRun bool) error {
	if len(backup.GetRevocations().GetTimesMs()) == 0 {
		return nil
	}
	return c.ChangeRecords(ctx, func(records *Records, t *Change) (subject, detail string, err error) {
		revoked := records.revocations()
		before := len(revoked.GetTimesMs())
		for text, at := range backup.GetRevocations().GetTimesMs() {
			fingerprint, ok := revocation.Parse(text)
			if !ok {
				return "", "", errFingerprint
			}
			if users := records.nodesUsing(records.keyFingerprint(fingerprint)); len(users) > 0 {
				c.log.Warn("a certificate that is revoked in the backup stays valid, because nodes use it", "fingerprint", fingerprint, "nodes", users)
				continue
			}
			rules.AddTo(&revoked.TimesMs, fingerprint, at)
		}
		if err := t.putRevocations(revoked); err != nil || dryRun || len(revoked.GetTimesMs()) == before {
			return "", "", err
		}
		return "cluster", "certificate revocations restored from the cluster " + backup.GetClusterId(), nil
	})
}

// putRevocations also rewrites the cluster's record, so that it conflicts with a node that starts to use a certificate.
func (t *Change) putRevocations(revoked *internalv1.RevocationsRecord) error {
	if len(revoked.GetTimesMs()) > revocationsMax {
		return errTooManyRevocations
	}
	cluster := proto.CloneOf(t.read.Directory.GetCluster())
	cluster.HasRevocations = true
	t.PutCluster(cluster)
	t.put(store.RevocationsKey, revoked)
	return nil
}

// revocations returns a copy of the record, which is empty if there is none.
func (r *Records) revocations() *internalv1.RevocationsRecord {
	revoked := &internalv1.RevocationsRecord{}
	proto.Merge(revoked, r.Directory.GetRevocations())
	return revoked
}

// keyFingerprint converts the fingerprint of a node's whole certificate to that of its key. It returns any other unchanged.
func (r *Records) keyFingerprint(fingerprint string) string {
	for _, node := range r.Directory.GetNodes() {
		for _, c := range node.GetCertificates() {
			if c.GetFingerprint() == fingerprint {
				return c.GetKeyFingerprint()
			}
		}
	}
	return fingerprint
}

// nodesUsing returns the sorted names of the nodes that have a certificate with a key, and have not been removed.
func (r *Records) nodesUsing(key string) (names []string) {
	hasKey := func(c *internalv1.NodeCertificate) bool { return c.GetKeyFingerprint() == key }
	for _, node := range r.Directory.GetNodes() {
		if node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED && slices.ContainsFunc(node.GetCertificates(), hasKey) {
			names = append(names, node.GetName())
		}
	}
	slices.Sort(names)
	return names
}
