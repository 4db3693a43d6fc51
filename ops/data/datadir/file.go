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

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// writeJSON atomically replaces a JSON file, and its copy if it has one. The directory lock excludes other writers.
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
	return WriteSecret(path, data)
}

func formatJSON(value any) ([]byte, error) {
	text, err := json.MarshalIndent(value, "", "  ")
	return append(text, '\n'), err
}

// WriteSecret atomically and durably writes a file that only its owner can read. If it fails, a file that did
// not exist before does not exist afterwards.
func WriteSecret(path string, data []byte) error { return fsync.WriteFile(path, data) }

// readJSON reads a JSON file if it exists. what describes the file in errors.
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

// parseJSON rejects unknown fields and trailing data.
func parseJSON(data []byte, value any) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(value); err != nil {
		return err
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected data after the JSON value")
	}
	return nil
}
