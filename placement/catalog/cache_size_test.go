package catalog

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// A recordMaker returns the key of a record, and a newly decoded value.
type recordMaker func(i int) (key string, value any)

// recordMakers has typical records, and the kinds of large records that tenants can create.
func recordMakers(tb testing.TB) map[string]recordMaker {
	tb.Helper()
	must := func(value any, err error) any {
		require.NoError(tb, err)
		return value
	}
	tenant := func(i int) tenancy.TenantID { return tenancy.TenantID(fmt.Sprintf("tenant-%07d", i)) }
	apiKey := func(r *internalv1.APIKeyRecord) recordMaker {
		r.Tenant, r.SecretHash, r.CreateTimeMs, r.CreatedBy = string(tenant(0)), make([]byte, 32), 1, "operator admin"
		return func(i int) (string, any) {
			id := fmt.Sprintf("%016d", i)
			return store.APIKeyKey(id), must(tenants.APIKeyOf(id, decoded(tb, r)))
		}
	}
	restricted := &internalv1.APIKeyRecord{}
	session := &internalv1.SSOSessionRecord{Claims: map[string]*internalv1.SSOClaim{}, RefreshToken: make([]byte, 1500)}
	issuer := &flotillav1.Issuer{Jwks: strings.Repeat("k", 40_000)}
	for i := range 100 {
		permission := &flotillav1.Permission{Actions: []flotillav1.Action{flotillav1.Action_ACTION_READ}, Prefix: fmt.Append(nil, "apps/", i)}
		restricted.AllowList = append(restricted.AllowList, fmt.Sprintf("10.%d.0.0/24", i))
		if i < 16 {
			restricted.Permissions = append(restricted.Permissions, permission)
		}
		session.Claims[fmt.Sprint("claim", i)] = &internalv1.SSOClaim{Values: []string{"engineering", "operations", "administrators"}}
		issuer.Rules = append(issuer.Rules, &flotillav1.IssuerRule{Claims: map[string]string{"sub": "someone"}, Permissions: []*flotillav1.Permission{permission}})
	}
	return map[string]recordMaker{
		"missing": func(i int) (string, any) { return store.TenantKey(tenant(i)), nil },
		"route": func(i int) (string, any) {
			return store.NamespaceKey(tenant(i), "default"), namespaces.Route{Epoch: uint64(i)}
		},
		"tenant": func(i int) (string, any) {
			return store.TenantKey(tenant(i)), must(tenants.TenantOf(tenant(i), &internalv1.TenantRecord{CreateTimeMs: 1}))
		},
		"API key":            apiKey(&internalv1.APIKeyRecord{}),
		"restricted API key": apiKey(restricted),
		"session": func(i int) (string, any) {
			return store.SessionKey(tenant(i), "id"), signin.Session{SSOSessionRecord: decoded(tb, session), ID: "id"}
		},
		"issuers": func(i int) (string, any) {
			return store.IssuersKey(tenant(i)), &tenants.Issuers{List: []*flotillav1.Issuer{decoded(tb, issuer)}}
		},
	}
}

// decoded returns a copy of a message that is allocated as if it had been read from the catalog.
func decoded[R any, M store.Pointer[R]](tb testing.TB, message M) M {
	tb.Helper()
	encoded, err := proto.Marshal(message)
	require.NoError(tb, err)
	copied := M(new(R))
	require.NoError(tb, proto.Unmarshal(encoded, copied))
	return copied
}

func fillWith(c *store.Cache, record recordMaker, i int) {
	key, value := record(i)
	c.Fill(key, value, 0)
}

func liveHeap() int {
	runtime.GC()
	runtime.GC() // the second garbage collection empties each sync.Pool
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// The test is not parallel, because it measures the heap of the process.
func TestReportedCacheSizeAccountsForHeapUsage(t *testing.T) {
	const limit = 8 << 20
	for name, record := range recordMakers(t) {
		c := store.NewCache(limit)
		before := liveHeap()
		for i := range 2 * limit / max(int(store.EntryBytes(record(0))), store.BytesPerEntry) { // twice as many records as fit in the cache
			fillWith(c, record, i)
		}
		heap := liveHeap() - before
		entries, counted := c.Size()
		t.Logf("%s: %d entries of %d bytes, counted as %d bytes", name, entries, heap/entries, counted/entries)
		require.LessOrEqual(t, counted, limit, name)
		require.InEpsilon(t, heap, counted, 0.2, name)
	}
}

func TestCacheFitsAHundredThousandTenants(t *testing.T) {
	t.Parallel()
	const tenants = 100_000
	makers, bytes := recordMakers(t), 0
	for _, name := range []string{"tenant", "API key", "route"} {
		bytes += int(store.EntryBytes(makers[name](0)))
	}
	require.LessOrEqual(t, tenants*bytes, store.CacheBytesMax*3/4, "large records can take the last quarter")
	require.LessOrEqual(t, tenants*3, store.CacheBytesMax/store.BytesPerEntry)
}

// API keys and routes (the shard of each namespace) must stay cached, because they cannot be read again during an outage of the system
// shard.
func TestLargeRecordsDoNotEvictSmallRecordsFromTheCache(t *testing.T) {
	t.Parallel()
	const limit, small = 1 << 20, 1000
	c, makers := store.NewCache(limit), recordMakers(t)
	for i := range small {
		fillWith(c, makers["API key"], i)
	}
	c.MarkAllStale()
	generation := c.Get("").Generation
	for i := range 200 {
		key, value := makers["session"](i)
		c.Fill(key, value, generation)
		require.True(t, c.Get(key).Known)
	}
	c.Fill("larger than the cache", make([]byte, limit), generation)
	require.False(t, c.Get("larger than the cache").Known)
	for i := range small {
		key, _ := makers["API key"](i)
		require.True(t, c.Get(key).Known, key)
	}
}

func BenchmarkCache(b *testing.B) {
	c, record := store.NewCache(store.CacheBytesMax), recordMakers(b)["tenant"]
	keys := make([]string, 1024)
	var value any
	for i := range keys {
		keys[i], value = record(i)
		c.Fill(keys[i], value, 0)
	}
	b.Run("hit", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			c.Get(keys[i%len(keys)])
		}
	})
	b.Run("fill", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			c.Fill(keys[i%len(keys)], value, 0)
		}
	})
}
