//go:build !linux

package store

func evictPages(uintptr, int64, int64) {}
