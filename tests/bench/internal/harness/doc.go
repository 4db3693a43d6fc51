// Package harness has the code that the benchmark's scenarios share. A [Bench] builds and starts the servers (bench.go,
// server.go), and a [Target] hides the differences between their clients. load.go generates closed-loop load, and open_load.go
// generates load at a fixed rate. measure.go, table.go and report.go collect and print the results.
package harness
