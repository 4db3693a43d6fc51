// Package conformance sends the same requests to etcd and to Flotilla through the official etcd clients, and
// compares every response and error. It is a separate module, so that the product does not depend on the etcd
// server.
package conformance
