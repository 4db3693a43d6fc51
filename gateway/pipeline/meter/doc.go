// Package meter enforces cluster-wide tenant rate limits, and records usage.
//
//	route → Meter.Admit → local tokens ─┐ prefetched every 50 ms
//	                                    ▼
//	          the tenant's home → quota.Shared (on one node, by hash)
//
// Each tenant's token buckets are held by one live node, which is chosen by rendezvous hashing. This package calls that
// node the tenant's home node, or just its home (which is unrelated to the home of an etcd user). Each gateway
// prefetches as many tokens as the tenant spends on that gateway between two refills, so admission is a comparison and
// an addition in memory. Unspent tokens are returned. The home distributes tokens in proportion to demand, so a request
// has the same chance on every node.
//
//	M1: the admission of a call never blocks. Without local tokens, a request is rejected. Only the first requests at a gateway
//	    are admitted on credit, up to 100 ms worth (500 ms across regions), if the home is expected to have tokens.
//	M2: all spending, including credit, is eventually charged to the home. The rate therefore holds over a few
//	    seconds, however the traffic moves.
//	M3: if the home is unreachable, each gateway grants itself its share of the rate. The home later subtracts that
//	    from the tokens that accumulated meanwhile.
//	M4: byte debt delays only bulk traffic. While a tenant is over its byte rate, small requests and events are
//	    admitted through reserves, which are small additional token buckets on each gateway (reserve.go). That traffic
//	    adds to the debt. However, all reserves together refill more slowly than the debt is paid, so the rate still
//	    holds. The request rate has reserves too: for renewals, for releases, and for connections that rarely exceed it.
//	M5: an API key with limits has its own buckets and reserves, on its tenant's home (key.go). They are checked first, so a
//	    request that they reject costs the tenant nothing.
//
// The comment on [Meter] explains why the rate holds, by how much it can be exceeded, and what happens when nodes fail.
//
// The size of a response is not known when its request is admitted. While a tenant is throttled, its reads can still be
// admitted through a small extra token bucket, called a reserve. Such a read is provisional: if its response is large, the
// response is discarded, and the read runs again once the tenant can afford it. Watch events wait in the same way (pace.go).
// Neither holds a response in memory while it waits.
//
// If a tenant uses only the gateway on its home node, that gateway spends directly from the bucket.
//
// Lock order: Tenant.mu, home.mu, Meter.mu.
//
// # Reserves
//
// While a tenant is in byte debt, each kind of traffic can use this share of its byte rate. Each share is divided equally
// among the nodes.
//
//	small reads and writes                   1/2
//	small watch events                       1/5
//	large writes                             1/16
//	receives, with small messages            1/16
//	writes that return or rewrite values     1/16
//	large responses to the last two kinds    1/16
//
// Traffic is small up to [SmallBytesMax], or up to a sixteenth of the tenant's byte burst if that is less.
//
// Beyond the request rate, renewals, extensions and releases each have a reserve of the whole rate on each node. Every 128
// leases in a request count as one more renewal. Quiet connections share a quarter of the rate, divided equally among the
// nodes. A connection is quiet if it hits the limit less than once per second, apart from a burst of ten (blame.go).
//
// # Totals
//
// The home and the gateways exchange running totals (tenancy/quota), so lost or duplicate messages are harmless.
// If a home fails, its successor continues from the last count that the gateways received. Idle tenants cause no
// background work.
//
// Usage is counted in memory. Every ten seconds, the totals of active tenants are written to the ledger, an
// unwatched namespace on the system shard. It has a running total for each tenant, hour and process. Each write
// overwrites the total, so a retry counts nothing twice. Up to 100 tenants share one record
// (ledger_batch.go), and the catalog packs closed hours into a row per tenant, day and process (placement/catalog/usage/ledger.go). Totals use
// the tenant's number, because names can be reused. GetUsage sums an hour's totals, and queries the shards for stored
// bytes.
package meter
