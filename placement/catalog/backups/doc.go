// Package backups reads tenants and namespaces for backups, and recreates them. ops/data/backup is its client, and stores the files.
//
// The [Exporter] reads the data (backup*.go), and the [Restorer] writes it (restore*.go). [Transfers] combines both to move a live
// namespace to another cluster (transfer*.go).
package backups
