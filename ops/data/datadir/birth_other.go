//go:build !linux

package datadir

// birthOf works only on Linux. Elsewhere, a copy is detected only by its boot IDs.
func birthOf(string) string { return "" }
