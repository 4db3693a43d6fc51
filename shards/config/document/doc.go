// Package document parses, validates and compares JSON, YAML and TOML configuration documents.
//
// The gateway calls it before a document enters the log. The state machine must not, because another version of
// this package or its libraries could produce a different result.
package document
