//go:build !faults

package store

import "github.com/cockroachdb/pebble/v2/vfs"

// DefaultFS returns the real file system.
func DefaultFS() vfs.FS { return vfs.Default }
