//go:build !linux

package rowcache

func preferLargePages([]byte) {}

func convertToLargePages([]byte) {}
