// Package etcd serves the etcd v3 API, in which each namespace behaves like its own etcd cluster. The package
// only translates requests, responses and errors. As in every protocol, calls pass through gateway/pipeline/intercept
// (intercept.go) and run in gateway/pipeline/route.
//
// Each etcd service has a file: kv.go, watch.go, lease.go, maintenance.go, cluster.go, auth.go, lock.go and
// election.go. server.go registers them.
//
// Operators replace etcd's root user (operator.go). They manage users and roles, which the catalog maps to
// tenants (users.go), and access one user's keys at a time (home.go). A connection's address can select the
// namespace (namespaces.go).
//
// Requests are validated before translation, with the same rules, order and errors as in etcd.
// docs/migrate/etcd.md lists the differences.
//
// # The life of a call
//
// grpc-go serves the call, because its unary calls cost a third as much as Connect's. The engine follows etcd's
// semantics where the two overlap: a transaction's comparisons precede its writes, revisions start at 1, and a
// missing key has revision 0. The translation handles differences in sorting, counting and validation.
// tests/conformance compares the results with a real etcd.
//
// HTTP shares the port. gateway/protocols/etcd/split detects gRPC from a connection's first bytes or its TLS handshake, at
// no cost per call. A JSON request becomes an in-process call through the same middleware.
package etcd
