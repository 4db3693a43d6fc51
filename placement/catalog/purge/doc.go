// Package purge deletes namespaces, and removes the records and data of deleted tenants once their grace period is over. The reaper in
// package placement calls it.
package purge
