// Package isolation checks invariant T1 on one node: no tenant can see another tenant's data, and every call
// requires its permission. The tests enumerate the RPCs of all ports from their descriptors, so a new RPC fails
// until its permission is listed here. They also compare a tenant's responses with and without a neighbor, and
// search for leaked secrets.
package isolation
