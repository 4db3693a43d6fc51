// Package watch checks the guarantees in ops/verify/watches against a node that is killed repeatedly.
package watch
