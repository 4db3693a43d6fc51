// Package transport sends Raft messages and snapshots between nodes. It implements the transport interfaces of dragonboat, the
// Raft library.
//
//	library ── GetConnection(node id) ──► dial ── hello ──► welcome ── batch… ──► handler
//	           GetSnapshotConnection      dial ── hello ──► welcome ── chunk… ──► handler
//	                                                          done ◄── last chunk
//
// dragonboat identifies nodes by ID. Addresses are resolved on every dial, so a node can restart with a new address. Connections
// are one-way, so each node dials the other. A handshake verifies the cluster and node IDs (handshake.go), and frames follow
// (frame.go). A message connection is reopened if the peer closes it (messages.go). The port also accepts link connections, whose
// bytes it does not interpret (link.go).
//
// Both sides present a node certificate. A certificate that the same CA has issued to a client is rejected (VerifyNode).
// Package nodetls says when a connection may use plaintext instead.
//
//	X1: before the handshake, a connection uses a small, bounded amount of memory and time.
//	X2: data is decoded only if its length and checksum are valid. dragonboat never gets input that would make its
//	    decoders loop, recurse or panic.
//	X3: an error on a connection closes only that connection.
//	X4: data is sent in pieces, and a send fails if the peer takes longer than writeTimeout to accept a piece. A send
//	    also ends when dragonboat stops.
package transport
