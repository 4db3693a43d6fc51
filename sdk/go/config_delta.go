package flotilla

import (
	"bytes"
	"fmt"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// deltaBases has the content of the versions that a watcher has received, by document name. The server describes the next
// version as a delta from that content. It is a copy, because the application may modify its own.
type deltaBases map[string]struct{ body, json []byte }

// expand replaces a document's delta, if it has one, by its content. That content is the base of the next delta.
func (b deltaBases) expand(document *flotillav1.ConfigDocument) error {
	base := b[document.GetName()]
	if delta := document.GetDelta(); delta != nil {
		var bodyFits, jsonFits bool
		document.Body, bodyFits = applyEdits(base.body, delta.GetBody())
		document.Json, jsonFits = applyEdits(base.json, delta.GetJson())
		if !bodyFits || !jsonFits {
			return fmt.Errorf("the changes in version %d of the configuration document %q do not fit the previous version", document.GetVersion(), document.GetName())
		}
	}
	base.body, base.json = bytes.Clone(document.GetBody()), bytes.Clone(document.GetJson())
	b[document.GetName()] = base
	return nil
}

// applyEdits returns the result of the edits, or false if one is outside the base.
func applyEdits(base []byte, edits []*flotillav1.ConfigEdit) ([]byte, bool) {
	if len(edits) == 0 {
		return nil, true
	}
	parts := make([][]byte, 0, 2*len(edits))
	for _, edit := range edits {
		end := uint64(edit.GetOffset()) + uint64(edit.GetLength())
		if end > uint64(len(base)) {
			return nil, false
		}
		parts = append(parts, base[edit.GetOffset():end], edit.GetInsert())
	}
	return bytes.Join(parts, nil), true
}
