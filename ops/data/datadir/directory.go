package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"google.golang.org/protobuf/encoding/protojson"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

const (
	directoryName = "directory.json"
	// directoryVersion is the format of the file.
	directoryVersion = 1
)

type directoryFile struct {
	FormatVersion int             `json:"format_version"`
	Directory     json.RawMessage `json:"directory"`
}

// SaveDirectory durably stores the node directory, so that the node can find its peers before it can read the catalog.
func (d *Dir) SaveDirectory(directory *internalv1.Directory) error {
	text, err := protojson.Marshal(directory)
	if err != nil {
		return fmt.Errorf("save the directory of nodes: %w", err)
	}
	d.directoryMu.Lock()
	defer d.directoryMu.Unlock()
	d.directory = &directoryFile{FormatVersion: directoryVersion, Directory: text}
	if err := writeJSON(d.path, directoryName, d.directory); err != nil {
		return fmt.Errorf("save the directory of nodes: %w", err)
	}
	return nil
}

// LoadDirectory returns the saved node directory. It is empty if the file is missing or unreadable. Other nodes
// then supply it again.
func (d *Dir) LoadDirectory() (*internalv1.Directory, error) { return SavedDirectory(d.path) }

// SavedDirectory is like LoadDirectory for a data directory that is not open. It changes nothing.
func SavedDirectory(path string) (*internalv1.Directory, error) {
	directory := &internalv1.Directory{}
	data, err := readOrCopy(path, directoryName)
	if errors.Is(err, fs.ErrNotExist) {
		return directory, nil
	}
	var file directoryFile
	if err == nil {
		err = json.Unmarshal(data, &file)
	}
	if err == nil && file.FormatVersion != directoryVersion {
		err = fmt.Errorf("it has format version %d, but this version supports %d", file.FormatVersion, directoryVersion)
	}
	if err == nil {
		err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(file.Directory, directory)
	}
	if err != nil {
		return &internalv1.Directory{}, fmt.Errorf("load the directory of nodes: %w", err)
	}
	return directory, nil
}
