// Package soak has two tests that run for as long as FLOTILLA_SOAK says, side by side. `make soak` runs them.
//
// TestProgramsLiveThroughAnything runs a program each in Go, TypeScript and Python beside a server that is killed,
// paused, cut off and refuses them in turn. Each has configuration, a registration, the addresses of a service, and jobs.
// In the end each has what is current, all jobs were done, and memory is as it was.
//
// TestClusterStaysFlat puts a steady load of all primitives on three nodes with TLS. They begin as the program that
// FLOTILLA_BEFORE names, which must be built with the tag "faults", and are upgraded after a fifteenth of the run. Then
// kills, full disks, slow disks, renewed certificates, namespace moves and restores follow in turn. Upgraded nodes scrub
// continuously, and any report of damage or a mismatch fails the test. Restarts hide leaks, so the nodes have roles:
//
//	n1  keeps the data directory that the previous version created; it is not restarted after the upgrade
//	n2  joins again with an empty directory; it is not restarted after that
//	n3  is killed, and its disk fills up
//
// The run has five parts. The first two are the warm-up, and no node may use more in the last one than in the third,
// apart from the allowances in flat_test.go. A run of less than 25 minutes ends before the nodes are warm: it prints all
// figures, and checks everything but flatness. With -artifacts, go test keeps each minute's profiles of the heap and the
// goroutines, which show what has grown.
//
// The disk of n3 is a tmpfs of 768 MiB. If the test may not mount one, it restarts n3 with a reserve that no disk has
// instead of filling the disk, and says so.
package soak
