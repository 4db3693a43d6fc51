package etcdusers

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// A certificate only names its etcd user, so it would also be valid for a later user of that name.
//
// U3: a user's record lists the certificates that it has used. Deleting the user moves them to etcd-revoked/<user>, and adding a
// user copies them from there, so that authentication needs only the cached tenant. They are revoked for this name alone, so a
// user can neither revoke another's certificates nor use up a shared limit.

const (
	// RevokedPrefix starts the keys of the certificates of deleted users.
	RevokedPrefix = "etcd-revoked/"
	// certificateSetMax limits the certificates that a set lists individually.
	certificateSetMax = 64
	// recordUseTimeout limits how long a call waits for its certificate to be recorded.
	recordUseTimeout = 2 * time.Second
	// revokedSweptMax is how many records of deleted users are checked for expiry whenever a user is added.
	revokedSweptMax = 16
)

// ErrCertificateRevoked means that a certificate was used by an etcd user that has since been deleted.
var ErrCertificateRevoked = fmt.Errorf("the certificate belongs to a deleted etcd user: %w", tenancy.ErrUnauthenticated)

// UseEtcdCertificate checks a verified certificate of a tenant's etcd user, and records its first use. It returns
// ErrCertificateRevoked or ErrUserNotFound. If the catalog cannot be written, a later call records the certificate.
func (c *Users) UseEtcdCertificate(ctx context.Context, tenant *tenants.Tenant, leaf *x509.Certificate) error {
	digest := sha256.Sum256(leaf.RawTBSCertificate) // without the signature, which its holder could alter
	expireMS := uint64(leaf.NotAfter.UnixMilli())
	if known, err := checkCertificate(tenant.EtcdUser, digest[:], expireMS); known {
		return err
	}
	if c.store.Freshness.Unreachable.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, recordUseTimeout)
	defer cancel()
	err := c.recordCertificate(ctx, tenant.EtcdUser.GetName(), &internalv1.UserCertificate{Digest: bytes.Clone(digest[:]), ExpireTimeMs: expireMS})
	if errors.Is(err, ErrCertificateRevoked) || errors.Is(err, ErrUserNotFound) {
		return err
	}
	return nil
}

func (c *Users) recordCertificate(ctx context.Context, name string, used *internalv1.UserCertificate) error {
	return c.changeEtcd(ctx, func(e *etcdChange) error {
		owner, err := e.user(ctx, name)
		if err != nil {
			return err
		}
		user := owner.Message.GetEtcdUser()
		if known, err := checkCertificate(user, used.GetDigest(), used.GetExpireTimeMs()); known {
			return err
		}
		user.UsedCertificates = unionOf(c.unexpired(user.GetUsedCertificates()), &internalv1.CertificateSet{Certificates: []*internalv1.UserCertificate{used}})
		e.Replace(store.TenantKey(owner.id), owner.Revision, owner.Message)
		return nil
	})
}

// checkCertificate reports whether a user's record covers a certificate, and returns an error if it is revoked. A certificate is
// in both sets if the deleted user was restored from a backup, and is then valid.
func checkCertificate(user *internalv1.EtcdUser, digest []byte, expireMS uint64) (known bool, err error) {
	switch used, revoked := user.GetUsedCertificates(), user.GetRevokedCertificates(); {
	case listsCertificate(used, digest):
		return true, nil
	case listsCertificate(revoked, digest), expireMS <= revoked.GetOverflowMs():
		return true, ErrCertificateRevoked
	default:
		return expireMS <= used.GetOverflowMs(), nil
	}
}

func listsCertificate(set *internalv1.CertificateSet, digest []byte) bool {
	return slices.ContainsFunc(set.GetCertificates(), func(c *internalv1.UserCertificate) bool { return bytes.Equal(c.GetDigest(), digest) })
}

// unionOf returns a set that includes both sets, or nil if they are empty. On an overflow, it includes more instead of less.
func unionOf(a, b *internalv1.CertificateSet) *internalv1.CertificateSet {
	set := &internalv1.CertificateSet{Certificates: slices.Clone(a.GetCertificates()), OverflowMs: max(a.GetOverflowMs(), b.GetOverflowMs())}
	for _, c := range b.GetCertificates() {
		if !listsCertificate(a, c.GetDigest()) {
			set.Certificates = append(set.Certificates, c)
		}
	}
	slices.SortStableFunc(set.Certificates, func(a, b *internalv1.UserCertificate) int {
		return cmp.Compare(a.GetExpireTimeMs(), b.GetExpireTimeMs())
	})
	if over := len(set.Certificates) - certificateSetMax; over > 0 {
		set.OverflowMs, set.Certificates = max(set.OverflowMs, set.Certificates[over-1].GetExpireTimeMs()), set.Certificates[over:]
	}
	if len(set.Certificates) == 0 && set.OverflowMs == 0 {
		return nil
	}
	return set
}

// unexpired returns a set without its expired certificates, or nil if none is left.
func (c *Users) unexpired(set *internalv1.CertificateSet) *internalv1.CertificateSet {
	left := &internalv1.CertificateSet{
		Certificates: slices.DeleteFunc(slices.Clone(set.GetCertificates()), func(u *internalv1.UserCertificate) bool { return c.clock.MayDelete(u.GetExpireTimeMs()) }),
	}
	if !c.clock.MayDelete(set.GetOverflowMs()) {
		left.OverflowMs = set.GetOverflowMs()
	}
	return unionOf(left, nil)
}

// revokeCertificates adds the revocation of a deleted user's certificates to t.
func revokeCertificates(t *store.Txn, user *internalv1.EtcdUser) {
	if set := unionOf(user.GetRevokedCertificates(), user.GetUsedCertificates()); set != nil {
		t.Put(RevokedPrefix+user.GetName(), set)
	}
}

// inheritRevocations gives a user that t adds the revocations of its name.
func (c *Users) inheritRevocations(ctx context.Context, t *store.Txn, user *internalv1.EtcdUser) error {
	key := RevokedPrefix + user.GetName()
	r, err := store.Read(ctx, c.store, key, &internalv1.CertificateSet{})
	t.Expect(key, r.Revision)
	user.RevokedCertificates = c.unexpired(unionOf(user.GetRevokedCertificates(), r.Message))
	return err
}

// sweepRevocations deletes some records whose certificates have all expired. Each added user leaves at most one record, so
// sweeping whenever one is added keeps up. The caller must hold allocator.mu.
func (c *Users) sweepRevocations(ctx context.Context) {
	var t store.Txn
	page := store.Span{Prefix: RevokedPrefix, After: c.sweptName, Limit: revokedSweptMax}
	more, err := store.ListAs(ctx, c.store, page, func(name string, r store.Record[*internalv1.CertificateSet]) error {
		if c.sweptName = name; c.unexpired(r.Message) == nil {
			t.RemoveAt(RevokedPrefix+name, r.Revision)
		}
		return nil
	})
	if !more {
		c.sweptName = ""
	}
	if err == nil && len(t.Keys) > 0 {
		_ = c.store.Commit(ctx, &t) // the next pass finds them again
	}
}
