//go:build !darwin

package memory

// machineBytes returns 0: Linux says it in /proc, and other systems are not asked.
func machineBytes() uint64 { return 0 }
