// Package auth parses and verifies API keys, tokens and other credentials. It makes no authorization decisions,
// stores nothing and reads no clock. Randomness is passed in as an argument.
package auth
