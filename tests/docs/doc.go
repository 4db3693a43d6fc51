// Package docs runs the commands in the README and in docs, and checks that each does what its comment says.
package docs
