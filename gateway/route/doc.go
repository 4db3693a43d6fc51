// Package route runs requests on the shard that owns their namespace. [Executor] checks limits and permissions,
// and converts writes to commands and reads to queries. [Router] sends them to a replica. All protocols use this
// package, for single calls, batches and pipelines.
package route
