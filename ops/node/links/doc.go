// Package links detects broken links between nodes, and routes connections around them.
//
// A link leads from one node to the peer port or the Raft port of another. Each node probes its outgoing links once
// per second (probe.go). Probes use their own connections, and involve neither Raft nor the disk. They carry the
// sender's broken links, so every node knows those of the whole cluster (monitor.go). They also measure the
// round-trip time to each node (roundtrip.go), and show whether this node is too unreliable to lead shards (reliability.go).
//
// If a probe fails, the node looks for a detour: a tunnel through the target's other port, or through a third node
// (dial.go, serve.go). Monitor.Dial then uses the detour, so Raft and request forwarding are unaware of the fault. If a
// new connection on the same route works while the old one stays silent, the node closes its other old connections too.
//
//	N1: a link counts as broken only on evidence that its target is responsive. A dead, paused or overloaded node
//	    has no broken links.
//	N2: a tunnel has one hop, and leads only to the peer port or the Raft port of a member of the cluster.
//	N3: the usual handshakes, including mutual TLS, run end to end inside a tunnel.
//	N4: a fault of one node, or of any minority of the voters, does not make the other nodes count as unreliable.
package links
