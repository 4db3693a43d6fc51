// Package totals enforces the limits that span a tenant's namespaces, and protects the disks that tenants share.
//
//	replicas count each namespace → each node adds them up by tenant → nodes exchange the sums with their load
//	                                                                    ▼
//	            a shard's leader shortens history through the log, and marks or delays commands (host.Restraint)
//
// The sums are a few seconds old, so a tenant can exceed a total by what its rate limits allow in that time. Replicas still decide
// alike, because they only see what the leader has put into the log. Nothing here is stored: a node that restarts reads the sizes
// again. A tenant's limits are looked up only while it writes, or is restrained.
//
// A tenant over its history budget loses its oldest history, down to ten minutes, and is then slowed. History that a move or a
// backup still reads cannot be purged. It keeps counting, so the tenant is slowed further until the purge resumes.
//
// A node that is short of disk space names the tenants that use more than their share (disk.go). The leaders of its shards first
// shorten their history, then reject their growth and slow their other writes, and finally reject those too. Deletions are only
// slowed. A tenant's use includes its recent writes, because stored responses and deleted data occupy the disk for a while.
package totals
