package config

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A document has these rows:
//
//	1 | name                          -> internal.v1.ConfigState
//	2 | name | 0xff | version (8 B)   -> flotilla.v1.ConfigDocument without name, body and json
//	3 | name | 0xff | version (8 B)   -> internal.v1.ConfigBody
//	4 | name                          -> its schema, if it has one
//	5                                 -> internal.v1.ConfigState with the highest version of any deleted document
const (
	stateRows   = 1
	versionRows = 2
	bodyRows    = 3
	schemaRows  = 4
	deletedRow  = 5
)

// changed is the name of the signal that is sent when any document in the namespace changes. A fetch of several documents waits
// for this signal. A fetch of one document instead waits for the signal whose name is that document's state key.
var changed = []byte{stateRows} //nolint:gochecknoglobals // a slice cannot be a constant

func stateKey(name string) []byte { return append([]byte{stateRows}, name...) }

func schemaKey(name string) []byte { return append([]byte{schemaRows}, name...) }

func versionKey(kind byte, name string, version uint64) []byte {
	return procedure.NumberedKey(kind, name, version, 0)
}

// readState returns a document's state, or an empty state if the document does not exist.
func readState(rows procedure.Reader, name string) *internalv1.ConfigState {
	return procedure.OrNew(procedure.ReadRow[internalv1.ConfigState](rows, stateKey(name)))
}

// deletedUpTo returns the highest version of any deleted document.
func deletedUpTo(rows procedure.Reader) uint64 {
	return procedure.ReadRow[internalv1.ConfigState](rows, []byte{deletedRow}).GetNewest()
}

// noteDeleted records the newest version of a deleted document, so that new documents start above it (D5).
func noteDeleted(tx procedure.Tx, newest uint64) {
	if newest > deletedUpTo(tx) && !predatesDeletedVersions(tx) {
		procedure.WriteRow(tx, []byte{deletedRow}, &internalv1.ConfigState{Newest: newest})
	}
}

// readInfo returns a version without its body, or nil if the version is not stored.
func readInfo(rows procedure.Reader, name string, version uint64) *flotillav1.ConfigDocument {
	info := procedure.ReadRow[flotillav1.ConfigDocument](rows, versionKey(versionRows, name, version))
	if info != nil {
		info.Name = name
	}
	return info
}

// readDocument returns a version with its body, or nil if the version is not stored.
func readDocument(rows procedure.Reader, name string, version uint64) *flotillav1.ConfigDocument {
	document := readInfo(rows, name, version)
	if document != nil {
		body := procedure.ReadRow[internalv1.ConfigBody](rows, versionKey(bodyRows, name, version))
		document.Body, document.Json = body.GetBody(), body.GetJson()
	}
	return document
}
