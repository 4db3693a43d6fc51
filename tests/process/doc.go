// Package process runs the flotilla binary for system tests, and builds it once per test binary. It starts,
// stops, kills and restarts dev nodes, each with its own home directory, data directory and ports, and runs
// commands against them. It also runs clusters, optionally with network faults (tests/faultnet) and node faults
// (shards/fault).
//
// Package inprocess runs the same tests without processes, through a Backend.
//
// No process outlives its test. It is killed during cleanup or, where the operating system supports it, when
// the test binary exits.
//
// A package that uses it must declare:
//
//	func TestMain(m *testing.M) { os.Exit(process.Main(m)) }
package process
