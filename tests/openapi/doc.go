// Package openapi has libopenapi check the description of the API. It is a module of its own, to keep that library out of
// the product's go.mod. tests/e2e compares the description with what a node answers.
//
// The library's typed model and its validator take minutes to compile, so they run only on request:
//
//	go test -tags model .
package openapi
