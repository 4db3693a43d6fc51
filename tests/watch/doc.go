// Package watch checks the guarantees in ops/clients/verify/watches against a node that is killed repeatedly.
package watch
