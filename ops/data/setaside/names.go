package setaside

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/tenancy"
)

// namesFile has a checksum because a wrong name could give a tenant the data of another.
type namesFile struct {
	Checksum uint32          `json:"crc32c"`
	Names    json.RawMessage `json:"names"`
}

type storedName struct {
	ID      tenancy.NamespaceID `json:"id,string"`
	Name    string              `json:"name"`
	Created time.Time           `json:"created"`
}

// NamesPath returns the file that holds the names of the replica's namespaces. It may not exist.
func (r Replica) NamesPath() string { return r.Path + ".names" }

// HasNames reports whether SaveNames has succeeded for the replica.
func (r Replica) HasNames() bool {
	_, err := os.Stat(r.NamesPath())
	return err == nil
}

// SaveNames atomically stores the names of the namespaces of a replica that List returned.
func (r Replica) SaveNames(names []namespaces.Name) error {
	stored := make([]storedName, len(names))
	for i, name := range names {
		stored[i] = storedName(name)
	}
	text, err := json.Marshal(stored)
	if err == nil {
		text, err = json.Marshal(namesFile{Checksum: checksum(text), Names: text})
	}
	if err == nil {
		err = fsync.WriteFile(r.NamesPath(), append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("store the names of a set-aside replica's namespaces: %w", err)
	}
	return nil
}

// loadNames returns what SaveNames stored, or nothing if it was not called.
func (r Replica) loadNames() ([]namespaces.Name, error) {
	text, err := os.ReadFile(r.NamesPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var file namesFile
	var stored []storedName
	if json.Unmarshal(text, &file) != nil || file.Checksum != checksum(file.Names) || json.Unmarshal(file.Names, &stored) != nil {
		return nil, fmt.Errorf("%s is damaged: delete it, and the running node writes it again", r.NamesPath())
	}
	names := make([]namespaces.Name, len(stored))
	for i, name := range stored {
		names[i] = namespaces.Name(name)
	}
	return names, nil
}
