package datadir

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"time"
	"uuid"
)

// FormatVersion is the data directory format that this binary writes, and the newest that it reads.
const FormatVersion = 1

const identityName = "identity.json"

// Identity identifies a node. It is created with the directory, and only a recovery changes it.
type Identity struct {
	// FormatVersion is the format of the whole directory.
	FormatVersion int `json:"format_version"`
	// NodeID is the node's UUID, which is independent of its address.
	NodeID string `json:"node_id"`
	// ClusterID is the cluster's UUID.
	ClusterID string `json:"cluster_id"`
	Layout
	// Created is when the directory was created.
	Created time.Time `json:"created"`
}

// Recorded reads a directory's identity without locking it. ok is false before the first Open. Its errors are those of Open.
func Recorded(path string) (identity Identity, ok bool, err error) {
	data, err := readOrCopy(path, identityName)
	if errors.Is(err, fs.ErrNotExist) {
		return Identity{}, false, nil
	}
	if err != nil {
		return Identity{}, false, fmt.Errorf("read the node's identity: %w", err)
	}
	identity, err = parseIdentity(path, data)
	return identity, err == nil, err
}

// openIdentity reads the directory's identity, or creates one if the directory is new.
func openIdentity(dir string, opts Options) (Identity, error) {
	identity, known, err := Recorded(dir)
	switch {
	case err != nil:
		return Identity{}, err
	case !known:
		return createIdentity(dir, opts)
	}
	wanted := Layout{
		LogStoreShards: cmp.Or(opts.Layout.LogStoreShards, identity.LogStoreShards),
		ExecShards:     cmp.Or(opts.Layout.ExecShards, identity.ExecShards),
	}
	switch {
	case wanted != identity.Layout:
		return Identity{}, &LayoutError{Path: dir, Recorded: identity.Layout, Wanted: wanted}
	case opts.ClusterID != "" && opts.ClusterID != identity.ClusterID:
		return Identity{}, &ClusterError{Path: dir, Recorded: identity.ClusterID, Wanted: opts.ClusterID}
	}
	return identity, nil
}

// parseIdentity checks the version first, because a newer version may have changed all other fields.
func parseIdentity(dir string, data []byte) (Identity, error) {
	path := filepath.Join(dir, identityName)
	var version struct {
		FormatVersion int `json:"format_version"`
	}
	if err := json.Unmarshal(data, &version); err != nil {
		return Identity{}, &DamagedError{Path: path, Err: err}
	}
	if version.FormatVersion > FormatVersion {
		return Identity{}, &NewerVersionError{Path: dir, Found: version.FormatVersion, Supported: FormatVersion}
	}
	var identity Identity
	if err := parseJSON(data, &identity); err != nil {
		return Identity{}, &DamagedError{Path: path, Err: err}
	}
	if err := identity.validate(); err != nil {
		return Identity{}, &DamagedError{Path: path, Err: err}
	}
	return identity, nil
}

func (id Identity) validate() error {
	canonical := regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)
	switch {
	case id.FormatVersion < 1:
		return fmt.Errorf("format_version is %d", id.FormatVersion)
	case !canonical.MatchString(id.NodeID):
		return fmt.Errorf("node_id %q is not a UUID", id.NodeID)
	case !canonical.MatchString(id.ClusterID):
		return fmt.Errorf("cluster_id %q is not a UUID", id.ClusterID)
	case id.LogStoreShards == 0 || id.ExecShards == 0:
		return errors.New("the layout of the Raft logs is missing")
	}
	return nil
}

// createIdentity writes the identity of a new directory. It precedes all data, so a directory that already has data
// has lost its identity. A new identity would orphan that data.
func createIdentity(dir string, opts Options) (Identity, error) {
	if name := firstData(dir); name != "" {
		return Identity{}, &DamagedError{Path: filepath.Join(dir, identityName), Err: fmt.Errorf("it is missing, but %s exists", name)}
	}
	for _, name := range copiedNames() { // a released version leaves them when it empties the directory
		if err := os.RemoveAll(filepath.Join(dir, name+copySuffix)); err != nil {
			return Identity{}, err
		}
	}
	identity := Identity{
		FormatVersion:  FormatVersion,
		NodeID:         uuid.NewV4().String(),
		ClusterID:      opts.ClusterID,
		LogStoreShards: cmp.Or(opts.Layout.LogStoreShards, 1),
		ExecShards:     cmp.Or(opts.Layout.ExecShards, 1),
		Created:        opts.Now.UTC(),
	}
	if identity.ClusterID == "" {
		identity.ClusterID = uuid.NewV4().String()
	}
	if err := identity.validate(); err != nil {
		return Identity{}, fmt.Errorf("create the node's identity: %w", err)
	}
	if err := writeJSON(dir, identityName, identity); err != nil {
		return Identity{}, fmt.Errorf("write the node's identity: %w", err)
	}
	return identity, nil
}

// firstData returns the name of something that only a directory with an identity has, or "".
func firstData(dir string) string {
	for _, name := range []string{stateName, raftName, replicasName} {
		if _, err := os.Stat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return name
		}
	}
	return ""
}
