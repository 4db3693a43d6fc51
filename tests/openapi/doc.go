// Package openapi validates the OpenAPI description with libopenapi. It is a separate module, to keep that
// library out of the product's go.mod. tests/e2e compares the description with a node's responses.
//
// The library's typed model and its validator take minutes to compile, so they run only on request:
//
//	go test -tags model .
package openapi
