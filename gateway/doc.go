// Package gateway is the front door: it serves the API on one port as Connect,
// gRPC, gRPC-Web and JSON, the plain HTTP surface beside it, and the operators'
// port. It keeps no state: any node's gateway serves any tenant.
//
// # The life of a credential
//
//  1. What the caller presents: an API key, a token, or a client certificate. A key is looked up by
//     its id and compared by the hash of its secret. A token of the platform is verified with the keys that
//     all gateways share, a token of a tenant's issuer with the issuer's keys. A certificate names a key.
//     All of them lead to one record of the catalog, which is usually in memory. Each gateway
//     watches the catalog, so a credential that is revoked there ends everywhere.
//  2. Who the caller is: a principal. For an API key, principalOf in gateway/intercept/auth.go makes it from the key's
//     record (catalog/credential.go). It has the tenant, which comes only from the credential and never from
//     the request (T1), the permissions, and the tenant's limits. A tenant that is suspended or
//     being deleted is refused.
//  3. What the caller may do. gateway/route checks each operation by itself, also in transactions and batches. Only its shard
//     knows which keys a lease has. So a command that attaches keys to a lease, or ends it,
//     says which keys the caller may write, unless that is all of them, and the machine decides.
//  4. For how long. Streams stay open, so they check the credential again with each
//     message, and once a second.
//
// Operators have credentials, roles and a service of their own, on the operators' port: see gateway/admin.
package gateway
