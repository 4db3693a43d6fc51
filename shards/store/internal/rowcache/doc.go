// Package rowcache has the store's in-memory caches, which let most puts and gets avoid a Pebble lookup:
//
//   - Versions caches the latest version of each key with its value, for views and batches.
//   - Heads caches the metadata of each key's latest version, for batches.
//   - Rows caches recently written unversioned rows, for batches.
//
// All shards of a node share the caches, whose memory is outside the Go heap. The package never reads from
// disk: the store fills and invalidates the caches.
package rowcache
