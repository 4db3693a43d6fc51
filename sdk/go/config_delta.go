package flotilla

import (
	"bytes"
	"hash/crc32"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// deltaBases has the content of the versions that a watcher has received, by document name. The server describes the next
// version as a delta from that content.
type deltaBases map[string]deltaBase

// A deltaBase shares its content with the application. The checksum detects an application that modifies it.
type deltaBase struct {
	body, json []byte
	checksum   uint32
}

func checksumOf(body, json []byte) uint32 {
	return crc32.Update(crc32.ChecksumIEEE(body), crc32.IEEETable, json)
}

// expand replaces the deltas in a response by the content, which is the base of the next deltas. It returns false if a delta does not
// fit its base. The watcher must then ask for whole documents.
func (b deltaBases) expand(response *flotillav1.FetchConfigsResponse) bool {
	for _, document := range response.GetDocuments() {
		if delta := document.GetDelta(); delta != nil {
			base := b[document.GetName()]
			var bodyFits, jsonFits bool
			document.Body, bodyFits = applyEdits(base.body, delta.GetBody())
			document.Json, jsonFits = applyEdits(base.json, delta.GetJson())
			if !bodyFits || !jsonFits || checksumOf(base.body, base.json) != base.checksum {
				return false
			}
		}
	}
	for _, document := range response.GetDocuments() {
		b[document.GetName()] = deltaBase{document.GetBody(), document.GetJson(), checksumOf(document.GetBody(), document.GetJson())}
	}
	return true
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
