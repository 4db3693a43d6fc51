// Package fault lets tests inject faults into a running node: a slow disk, clock steps and consistency bugs. It
// requires the build tag "faults". Without the tag, its values are constants that the compiler removes.
//
// A test writes the active faults as JSON to the file named by FLOTILLA_FAULTS, which need not exist:
//
//	{"sync_delay_ms": 20, "clock_step_seconds": -3600, "stale_reads": true, "unfenced_puts": true}
//
// The file must be replaced atomically. The node reads it every 50 ms.
package fault
