// Package gateway is the API server. It serves Connect, gRPC and gRPC-Web (protocols/connectapi) and plain HTTP
// (protocols/rest) on one port, and provides the handler of the operator port. Every call passes through the middleware in
// pipeline/intercept. The gateway is stateless, so any node can serve any tenant.
//
// # The life of a credential
//
//  1. The caller presents an API key, a token or a client certificate. A key is looked up by ID and verified
//     against the hash of its secret. A Flotilla token is verified with keys that all gateways share, and an OIDC
//     token with its issuer's keys. A certificate names an API key. Each leads to a catalog record, which is
//     usually cached. All gateways watch the catalog, so a revocation takes effect everywhere.
//  2. The credential becomes a principal. For an API key, principalOf in gateway/pipeline/intercept/auth.go builds it from
//     the key's record (placement/catalog/tenants/api_key.go). It holds the permissions, the limits and the tenant, which never
//     comes from the request (T1). A tenant that is suspended or being deleted is rejected.
//  3. gateway/pipeline/route authorizes each operation, including those in transactions and batches. Only the shard knows
//     a lease's keys. A command that attaches keys to a lease or revokes it therefore lists the keys that the
//     caller may write, unless it may write all, and the state machine decides.
//  4. Streams check the credential again for each message. Streams and blocking calls also check it every second.
//
// Operators have their own credentials, roles and service on the operator port. See gateway/services/admin.
package gateway
