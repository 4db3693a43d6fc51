// Package worstcase declares the worst case of every operation, command, timer and kind of lease attachment, and runs it on a real
// store and state machine.
//
// A case builds a state of size n, and declares the most work that each of its steps may do. The test runs it at sizes N and 10 N.
// It checks counted work instead of time: each step stays within its bound, and the total grows at most linearly. It also checks
// that the count is truthful, by comparing it with the size of the batch and adding the rows that the store had to skip.
//
// The benchmark runs the same cases at or near the standard plan's quotas, and reports the CPU time of the longest log entry:
//
//	go test ./tests/worstcase -run '^$' -bench . -benchtime 1x -timeout 1h
package worstcase
