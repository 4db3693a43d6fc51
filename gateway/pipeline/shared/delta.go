package shared

import flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"

// blockBytes is the length of the shortest range that edits is sure to find in the base.
const blockBytes = 32

// edits returns the edits that build target from base, in time that is linear in their sizes. It compares bytes and not lines,
// because the JSON form of a document is one line. The format needs no library in the SDKs, unlike VCDIFF or zstd.
func edits(base, target []byte) (all []*flotillav1.ConfigEdit) {
	blocks := make(map[[blockBytes]byte]int, len(base)/blockBytes)
	for offset := len(base)/blockBytes*blockBytes - blockBytes; offset >= 0; offset -= blockBytes {
		blocks[[blockBytes]byte(base[offset:])] = offset // the first of equal blocks has the most text after it
	}

	last, done := &flotillav1.ConfigEdit{}, 0 // the edits build target[:done]
	finish := func(end int) {
		if last.Insert = target[done:end]; last.GetLength() > 0 || end > done {
			all = append(all, last)
		}
	}
	for at := 0; len(blocks) > 0 && at+blockBytes <= len(target); {
		offset, ok := blocks[[blockBytes]byte(target[at:])]
		if !ok {
			at++
			continue
		}
		for at > done && offset > 0 && target[at-1] == base[offset-1] {
			at, offset = at-1, offset-1
		}
		length := blockBytes
		for at+length < len(target) && offset+length < len(base) && target[at+length] == base[offset+length] {
			length++
		}
		finish(at)
		last, at = &flotillav1.ConfigEdit{Offset: uint32(offset), Length: uint32(length)}, at+length
		done = at
	}
	finish(len(target))
	return all
}
