package document

import (
	"bytes"

	"github.com/rogpeppe/go-internal/diff"
)

// Diff returns a unified diff of two texts, or "" if they are equal. It ignores differences in line endings and byte order marks.
func Diff(oldName string, old []byte, newName string, new []byte) string {
	changes := diff.Diff(oldName, lines(old), newName, lines(new))
	_, changes, _ = bytes.Cut(changes, []byte("\n")) // drop the header line with the diff command
	return string(changes)
}

func lines(body []byte) []byte {
	text, err := plain(body)
	if err != nil {
		text = body
	}
	return bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
}
