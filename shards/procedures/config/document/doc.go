// Package document parses, validates and compares JSON, YAML and TOML configuration documents.
//
// The gateway calls this package before a document enters the log. The state machine must not parse or validate documents,
// because replicas that run different versions of this package or its libraries could get different results.
package document
