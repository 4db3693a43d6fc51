// Package goapi checks with apidiff that Go programs written against the last release still compile.
package goapi
