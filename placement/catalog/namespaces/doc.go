// Package namespaces maps the names of namespaces to shards, and records their moves between shards.
//
// The [Table] creates, finds, protects and wakes namespaces. The [MoveTable] holds a record for each namespace that a move, backup or
// restore is using. The mover in package placement drives the moves. A [ShardClient] sends the platform's commands to data shards.
package namespaces
