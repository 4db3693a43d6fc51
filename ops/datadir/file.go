package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/flotillakv/flotilla/internal/fsync"
)

// writeJSON replaces a file of the directory: after a crash it is there as it
// was before or as a whole.
func writeJSON(dir, name string, value any) error {
	data, err := formatJSON(value)
	if err != nil {
		return err
	}
	path, data := filepath.Join(dir, name), withChecksum(data)
	if slices.Contains(copiedNames(), name) {
		if err := WriteSecret(path+copySuffix, data); err != nil {
			return err
		}
	}
	// The name is fixed and the directory is locked: what a crash leaves
	// behind is overwritten by the next write.
	return WriteSecret(path, data)
}

func formatJSON(value any) ([]byte, error) {
	text, err := json.MarshalIndent(value, "", "  ")
	return append(text, '\n'), err
}

// WriteSecret atomically and durably writes a file that only its owner can read. If it fails, a file that did
// not exist before does not exist afterwards.
func WriteSecret(path string, data []byte) error { return fsync.WriteFile(path, data) }

// readJSON reads a file of the directory, if it is there. Its errors say what that file has.
func readJSON(dir, name, what string, value any) (found bool, err error) {
	path := filepath.Join(dir, name)
	data, err := readOrCopy(dir, name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("read the %s of the data directory: %w", what, err)
	}
	if err := parseJSON(data, value); err != nil {
		return false, &DamagedError{Path: path, Err: err}
	}
	return true, nil
}

// parseJSON reads what writeJSON wrote, and refuses anything that it would not
// have written.
func parseJSON(data []byte, value any) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(value); err != nil {
		return err
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return errors.New("there is more behind the end")
	}
	return nil
}
