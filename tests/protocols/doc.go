// Package protocols checks that every protocol enforces the same limits and reacts to failures in the same way.
// The checks are in checks_test.go, and each protocol has a row and a client in clients_test.go.
package protocols
