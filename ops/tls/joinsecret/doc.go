// Package joinsecret manages the secrets with which nodes that have no certificates authenticate each other.
//
// A secret is 32 random bytes, from which every node derives the same certificate authority. Nodes then use ordinary mutual TLS
// (tls.go). A node's secrets are in a file that only its user can read (file.go), and there are two kinds:
//
//   - An own secret is generated with the file, or supplied by an operator. All nodes that use the file accept it, so that the same
//     user's nodes on one machine can join each other.
//   - A cluster secret is generated if the nodes of a cluster below feature level 13 have different own secrets. One node sends it
//     to the others (handover.go).
//
// The catalog names the secret that a cluster uses, but never contains it. A Keyring combines the file with a copy of that secret in
// the data directory (keyring.go). Either is enough to reach the cluster.
//
//	J1: an own secret never leaves its node. Below level 13 anyone can join, and the secret may protect the user's other clusters.
//	J2: a node accepts a cluster secret only if its own cluster names it, for the same reason.
//	J3: a node that has a root key keeps the copy encrypted, unless the copy is the only place that has the secret.
package joinsecret
