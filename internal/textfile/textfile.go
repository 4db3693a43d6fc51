// Package textfile reads text files in the encodings that editors and shells produce. The decoding is in package bom, which
// does no I/O, so that the state machine can use it too.
package textfile

import (
	"fmt"
	"os"

	"github.com/flotillakv/flotilla/internal/textfile/bom"
)

// Read reads a file as UTF-8.
func Read(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, err := bom.Decode(data)
	if err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	return text, nil
}
