// Package usage keeps the usage ledger, from which bills are computed. ledger.go describes its rows, and pack.go how they are packed.
package usage
