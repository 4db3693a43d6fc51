// Package connections tests the behavior that belongs to a client's connection, on the API and etcd ports: replacing a
// client certificate, and reading the connection's own writes.
package connections
