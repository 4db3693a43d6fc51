package catalog_test

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

func fingerprint(n int) string { return fmt.Sprintf("%064x", n) }

func addEtcdUser(t *testing.T, c *catalog.Catalog, name string) {
	t.Helper()
	require.NoError(t, c.AddEtcdUser(t.Context(), name, etcdusers.Password{}, []string{"default"}))
}

// useCertificate records that an etcd user has presented a certificate. Calls with the same expiration time use the same
// certificate.
func useCertificate(t *testing.T, c *catalog.Catalog, user string, expire time.Time) error {
	t.Helper()
	tenant, err := c.EtcdUser(t.Context(), user)
	require.NoError(t, err)
	return c.UseEtcdCertificate(t.Context(), tenant, &x509.Certificate{RawTBSCertificate: fmt.Append(nil, expire.Unix()), NotAfter: expire})
}

func TestRecordsOfEtcdUserCertificatesAreLimitedInNumberAndExpire(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		c, clock := newTimed(t)
		const count = 70
		expiry := func(i int) time.Time { return clock.Now().Add(time.Duration(i+1) * time.Minute) }
		addEtcdUser(t, c, "ann")
		addEtcdUser(t, c, "bob")
		for i := range count {
			require.NoError(t, useCertificate(t, c, "ann", expiry(i)))
		}
		cached, err := c.EtcdUser(t.Context(), "ann")
		require.NoError(t, err)
		require.Len(t, cached.EtcdUser.GetUsedCertificates().GetCertificates(), 64)
		for range 2 {
			require.NoError(t, c.DeleteEtcdUser(t.Context(), "ann"))
			require.ErrorIs(t, c.UseEtcdCertificate(t.Context(), cached, &x509.Certificate{NotAfter: expiry(count)}), etcdusers.ErrUserNotFound)
			addEtcdUser(t, c, "ann")
		}
		for i := range count {
			require.ErrorIs(t, useCertificate(t, c, "ann", expiry(i)), etcdusers.ErrCertificateRevoked)
		}
		require.NoError(t, useCertificate(t, c, "ann", expiry(count)))
		require.NoError(t, useCertificate(t, c, "bob", expiry(0)))

		stored := func() bool {
			parts, _ := readRecords(t, c, nil)
			return slices.ContainsFunc(slices.Concat(parts...), func(r *internalv1.BackupRecord) bool { return strings.HasPrefix(r.GetKey(), "etcd-revoked/") })
		}
		require.True(t, stored())
		clock.move(2 * time.Hour)
		addEtcdUser(t, c, "cat")
		require.False(t, stored())
	})
}

func TestRevokedCertificatesStayRevokedAfterARestore(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		from, to, ctx, expire := newNamedCluster(t, "old"), newNamedCluster(t, "new"), t.Context(), time.Now().Add(time.Hour)
		for _, name := range []string{"ann", "bob"} {
			addEtcdUser(t, from, name)
			require.NoError(t, useCertificate(t, from, name, expire))
			require.NoError(t, from.DeleteEtcdUser(ctx, name))
		}
		addEtcdUser(t, from, "bob")
		require.NoError(t, from.RevokeCertificate(ctx, fingerprint(1)))
		require.NoError(t, from.RevokeCertificate(ctx, fingerprint(2)))
		require.NoError(t, to.SetNodeCertificates(ctx, catalogtest.NodeID, []*internalv1.NodeCertificate{{KeyFingerprint: fingerprint(2)}}))

		write := beginRestore(t, from, to)
		bob, err := from.EtcdUser(ctx, "bob")
		require.NoError(t, err)
		restoreTenant(t, from, to, string(bob.ID), "bob")
		parts, _ := readRecords(t, from, nil)
		write.Records, write.End, write.Last = slices.Concat(parts...), 1, true
		require.NoError(t, to.WriteRecords(ctx, write))
		addEtcdUser(t, to, "ann")
		for _, name := range []string{"ann", "bob"} {
			require.ErrorIs(t, useCertificate(t, to, name, expire), etcdusers.ErrCertificateRevoked)
		}
		require.NoError(t, to.UnrevokeCertificate(ctx, fingerprint(1)))
		require.ErrorContains(t, to.UnrevokeCertificate(ctx, fingerprint(2)), "not revoked")
	})
}

func TestNumberOfRevokedCertificatesIsLimited(t *testing.T) {
	t.Parallel()
	c, ctx, full := newNamedCluster(t, "new"), t.Context(), &internalv1.RevocationsRecord{TimesMs: map[string]uint64{}}
	for i := range 1000 {
		full.TimesMs[fingerprint(i)] = 1
	}
	_, err := c.BeginClusterRestore(ctx, backups.ClusterRestore{Backup: &internalv1.ClusterBackupState{ClusterId: "old", Revocations: full}, Digest: []byte("d")}, false)
	require.NoError(t, err)
	require.ErrorContains(t, c.RevokeCertificate(ctx, "abcd"), "64 hexadecimal digits")
	require.ErrorContains(t, c.RevokeCertificate(ctx, fingerprint(1000)), "at most 1000")
	require.NoError(t, c.RevokeCertificate(ctx, fingerprint(0)))
	require.NoError(t, c.UnrevokeCertificate(ctx, fingerprint(0)))
	require.NoError(t, c.RevokeCertificate(ctx, fingerprint(1000)))
}
