// Package etcd serves the etcd v3 API: to its clients each namespace of a
// tenant is an etcd cluster of its own. The package only translates: requests
// become those of flotilla.v1, which gateway/route runs as for every other
// front door, and answers and errors become etcd's.
//
// Each service of etcd has a file: kv.go, watch.go, lease.go, maintenance.go, cluster.go, auth.go, lock.go and
// election.go. server.go registers them.
//
// Operators can take the place of etcd's root (operator.go): they manage users and roles, of which the catalog makes
// tenants (users.go), and reach the keys of one user at a time (home.go). The address of a connection can
// choose the namespace (namespaces.go).
//
// What comes in is checked by etcd's rules, in etcd's order and with etcd's
// errors, before it is translated. docs/migrate/etcd.md lists what cannot be
// as in etcd.
//
// # The life of a call
//
// It is served by grpc-go, because a unary call costs a third there of what it costs through Connect.
// The engine's meaning is etcd's wherever both have a word for it: a transaction's comparisons are
// decided before its writes, revisions begin at 1, an absent key has revision 0. What etcd sorts,
// counts and checks differently is done in the translation. tests/conformance runs the same cases
// against an etcd and compares.
//
// HTTP has the same port: gateway/etcd/split tells by a connection's first bytes, or by what its
// client offers in TLS, whether it is gRPC's, which then costs no more than without. What comes as
// JSON becomes a call in the process, which the same interceptors let in and count.
package etcd
