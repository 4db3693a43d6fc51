// Package soak has two tests that run in parallel for the duration in FLOTILLA_SOAK. `make soak` runs them.
//
// TestApplicationsSurviveFaults runs Go, TypeScript and Python applications against a server that is killed,
// paused, partitioned and made to reject them. Each uses configuration, registration, discovery and a job queue. At
// the end, their data must be current, all jobs must be done, and memory use must not have grown.
//
// TestClusterResourceUseStaysFlat puts a steady load of all primitives on three nodes with TLS. They start with the binary in
// FLOTILLA_BEFORE, which must be built with the tag "faults", and are upgraded after a fifteenth of the run. Then
// kills, full disks, slow disks, renewed certificates, namespace moves and restores follow in turn. Upgraded nodes scrub
// continuously, and any report of damage or a mismatch fails the test. Restarts hide leaks, so the nodes have roles:
//
//	n1  keeps the data directory that the previous version created; it is not restarted after the upgrade
//	n2  joins again with an empty directory; it is not restarted after that
//	n3  is killed, and its disk fills up
//
// The run has five phases, of which two are warm-up. No node may use more resources in the last phase than in the
// third, apart from the allowances in flat_test.go. A run shorter than 25 minutes prints all figures, but skips this
// check because the nodes are not warm yet. With -artifacts, go test saves heap and goroutine profiles every minute.
//
// The disk of n3 is a 768 MiB tmpfs. Without permission to mount it, the test logs that and simulates a full disk by
// restarting n3 with a reserve larger than any disk.
package soak
