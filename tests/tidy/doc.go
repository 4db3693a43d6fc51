// Package tidy enforces the repository's conventions: import rules, pure packages, package comments,
// terminology, and up-to-date generated files and documents. Each rule is a Check, whose findings explain its
// purpose. Every check also runs on a small tree in testdata that violates it, to prove that it can fail.
//
// The package contains no product code, and nothing imports it.
package tidy
