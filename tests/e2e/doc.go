// Package e2e tests the binary end to end: the quick start, plain HTTP, the CLI, the RPC protocols,
// configuration and error handling. Each file covers one topic.
package e2e
