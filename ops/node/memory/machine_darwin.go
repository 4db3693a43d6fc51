package memory

import "golang.org/x/sys/unix"

// machineBytes returns the memory of the machine.
func machineBytes() uint64 {
	bytes, err := unix.SysctlUint64("hw.memsize")
	if err != nil {
		return 0
	}
	return bytes
}
