package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// The last line of a JSON file is the CRC-32C of the rest, with a space for each 0 bit and a tab for each 1 bit. Released versions
// reject unknown fields but ignore whitespace, so they can still read the file. The files that they write have no checksum.
const checksumLineBytes = 32 + 1

func withChecksum(text []byte) []byte {
	bits := fmt.Sprintf("%032b\n", crc32.Checksum(text, crc32.MakeTable(crc32.Castagnoli)))
	return append(slices.Clip(text), strings.NewReplacer("0", " ", "1", "\t").Replace(bits)...)
}

// readChecked returns a JSON file without its checksum. Its errors include fs.ErrNotExist and *DamagedError.
func readChecked(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if fsync.IsUnreadable(err) {
		return nil, &DamagedError{Path: path, Err: err}
	}
	if err != nil {
		return nil, err
	}
	if end := len(text) - checksumLineBytes; end > 0 && string(bytes.TrimLeft(text[end:], " \t")) == "\n" {
		if !bytes.Equal(text, withChecksum(text[:end])) {
			return nil, &DamagedError{Path: path, Err: errors.New("its checksum is wrong")}
		}
		text = text[:end]
	}
	if !json.Valid(text) {
		return nil, &DamagedError{Path: path, Err: errors.New("it is not valid JSON")}
	}
	return text, nil
}

// copySuffix ends the name of a file's second copy. The copy is written first, so it is never older than the file, except after
// a downgrade. It is used only if the file is damaged or missing.
const copySuffix = ".copy"

// copiedNames are the files that have a copy.
func copiedNames() []string {
	return []string{identityName, replicasName, startsName, missingName, directoryName}
}

// readOrCopy is readChecked, but falls back to the file's copy.
func readOrCopy(dir, name string) (text []byte, err error) {
	path := filepath.Join(dir, name)
	text, err = readChecked(path)
	if copied, copyErr := readChecked(path + copySuffix); copyErr == nil {
		lost := errors.Is(err, fs.ErrNotExist) && firstData(dir) != ""
		// An identity from a released version has no checksum.
		if lost || errors.As(err, new(*DamagedError)) || name == identityName && differInOneByte(text, copied) {
			return copied, nil
		}
	}
	return text, err
}

func differInOneByte(a, b []byte) bool {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return bytes.Equal(a[i+1:], b[i+1:])
		}
	}
	return false
}
