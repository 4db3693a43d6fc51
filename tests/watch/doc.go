// Package watch holds the watches of a node that is killed again and again to the rules of ops/verify/watches.
package watch
