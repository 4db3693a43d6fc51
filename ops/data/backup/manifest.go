package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/internal/scheduling/yield"
)

const (
	// Format is the version of the backup file format.
	Format = 1
	// packedFormat is the newest readable version. It stops older releases from restoring a set without its packs.
	packedFormat = 2
)

const manifestName = "manifest.json"

// A Manifest describes a backup.
type Manifest struct {
	// Format is the file format version.
	Format int `json:"format"`
	// Tenant and Namespace name the source. Namespace is empty for a set, and both are empty for a cluster set.
	Tenant    string `json:"tenant"`
	Namespace string `json:"namespace"`
	// Members lists the folders of the backups in a set.
	Members []string `json:"members,omitempty"`
	// Missing lists each TENANT or TENANT/NAMESPACE of a set that could not be backed up.
	Missing []string `json:"missing,omitempty"`
	// Stale lists the members that could not be backed up either, but for which the set contains an older backup.
	Stale []string `json:"stale,omitempty"`
	// FailingSince maps each missing or stale member of a cluster set to the time of the last cluster set that backed it up.
	FailingSince map[string]time.Time `json:"failing_since,omitempty"`
	// Sources maps entries of Missing to their identities, if those are known: the Source of a namespace, or the number of a tenant.
	// A packed set has them in its records, and adds them to a tenant's set when that is extracted.
	Sources map[string]string `json:"sources,omitempty"`
	// ForSet marks a backup that was written as a member of a set. Up to version 0.5.0, only ForPackedSet was written.
	ForSet bool `json:"for_set,omitempty"`
	// ForPackedSet marks a namespace backup that a packed set has written.
	ForPackedSet bool `json:"for_packed_set,omitempty"`
	// Packed is set only for a packed set. History then lists the packs.
	Packed *Packing `json:"packed,omitempty"`
	// Records is the folder with the records of a cluster set. It is empty below feature level 11.
	Records string `json:"records,omitempty"`
	// Omitted is stored for a cluster set. Use Omissions to read it.
	Omitted []Omission `json:"omitted,omitempty"`
	// RootKey is the ID of the root key that encrypts the master keys of an unencrypted cluster set. A restore with that key brings
	// back the secrets in Omitted.
	RootKey string `json:"root_key,omitempty"`
	// Automatic reports whether a node took a cluster set on its schedule. It is nil up to version 0.5.0.
	Automatic *bool `json:"automatic,omitempty"`
	End
	// EncryptedTo lists the public keys of the recipients. It is empty for an unencrypted backup.
	EncryptedTo []string `json:"encrypted_to,omitempty"`
	// History lists the files with key history, and Parts the other files, both in order.
	History []Part `json:"history"`
	Parts   []Part `json:"parts"`
}

// End holds the metadata that is known only after the last part has been read.
type End struct {
	// Time and Revision identify the state that the backup captured.
	Time     time.Time `json:"time"`
	Revision uint64    `json:"revision,string"`
	// Keys is the approximate number of keys.
	Keys uint64 `json:"keys,string"`
	// State is the opaque state from AdminService.ReadBackup.
	State []byte `json:"state"`
	// Source identifies the namespace, and changes if it is deleted and recreated. It starts with the cluster ID.
	// For a set, it is only the cluster ID. See Manifest.Cluster.
	Source string `json:"source"`
	// Base is the folder of the backup that has the history up to revision Since. It is empty for a full backup.
	Base  string `json:"base,omitempty"`
	Since uint64 `json:"since,omitempty,string"`
	// Moments maps times to revisions.
	Moments []Moment `json:"moments,omitempty"`
}

// Moment records the current revision at a point in time.
type Moment struct {
	TimeMS   int64  `json:"t"`
	Revision uint64 `json:"r"`
}

// Cluster returns the ID of the source cluster.
func (m *Manifest) Cluster() string {
	id, _, _ := strings.Cut(m.Source, "/")
	return id
}

// Part describes a file of rows.
type Part struct {
	Name string `json:"name"`
	// Bytes is the file size, and RowsBytes the uncompressed size.
	Bytes     int `json:"bytes"`
	RowsBytes int `json:"rows_bytes"`
	// SHA256 is the file's checksum, in hexadecimal.
	SHA256 string `json:"sha256"`
	// First and Last are the names of the first and the last record of a pack.
	First string `json:"first,omitempty"`
	Last  string `json:"last,omitempty"`
}

// Bytes returns the total size of the files.
func (m *Manifest) Bytes() (sum int) {
	for _, p := range m.files() {
		sum += p.Bytes
	}
	return sum
}

// contents returns the folders that are part of a set.
func (m *Manifest) contents() []string {
	if m.Records == "" {
		return m.Members
	}
	return append(slices.Clip(m.Members), m.Records)
}

func (m *Manifest) files() []Part { return slices.Concat(m.History, m.Parts) }

// sealed is the stored form of a manifest, with its checksum.
type sealed struct {
	SHA256   string          `json:"sha256"`
	Manifest json.RawMessage `json:"manifest"`
}

func sumOf(data []byte) string {
	hash := sha256.New()
	_ = yield.Write(hash, data) // writing to a hash cannot fail
	return hex.EncodeToString(hash.Sum(nil))
}

func (m *Manifest) encode() ([]byte, error) {
	text, err := json.Marshal(m)
	if err == nil {
		text, err = json.Marshal(sealed{SHA256: sumOf(text), Manifest: text})
	}
	if err != nil {
		return nil, fmt.Errorf("encode the backup manifest: %w", err)
	}
	return append(text, '\n'), nil
}

// A DamagedError reports a missing or corrupt backup file.
type DamagedError struct {
	// File is the file's name.
	File string
	// Why describes the damage.
	Why string
}

func (e *DamagedError) Error() string {
	return fmt.Sprintf("%s %s: restore another backup, or get another copy of this file", e.File, e.Why)
}

// ErrUnfinished means that a folder has no manifest.
var ErrUnfinished = errors.New("it has no " + manifestName + ", so it is incomplete or not a backup: delete it and take a new backup")

// ErrArchived means that a lifecycle rule has moved a file to a storage class that cannot be read directly.
var ErrArchived = errors.New("it is archived: restore or rehydrate it in the storage service first")

// decode parses and validates a manifest. file is used in errors.
func decode(file string, data []byte) (*Manifest, error) {
	damaged := func(why string) error { return &DamagedError{File: file, Why: why} }
	var s sealed
	if json.Unmarshal(data, &s) != nil || len(s.Manifest) == 0 {
		return nil, damaged("is damaged or not a backup manifest")
	}
	if sumOf(s.Manifest) != s.SHA256 {
		return nil, damaged("is damaged: checksum mismatch")
	}
	var format struct {
		Format int             `json:"format"`
		Packed json.RawMessage `json:"packed"`
	}
	known := Format
	if json.Unmarshal(s.Manifest, &format) == nil && format.Packed != nil {
		known = packedFormat
	}
	if format.Format > known {
		return nil, fmt.Errorf("%s has format %d, but this version supports only up to %d: use a newer flotilla", file, format.Format, known)
	}
	var m Manifest
	if err := json.Unmarshal(s.Manifest, &m); err != nil || m.Format != known {
		return nil, damaged("is not a backup manifest")
	}
	for _, p := range m.files() {
		if p.RowsBytes < 0 || p.RowsBytes > rowsBytesMax || strings.ContainsAny(p.Name, `/\`) {
			return nil, damaged("lists an invalid part")
		}
	}
	if strings.ContainsAny(m.Base+m.Records+strings.Join(m.Members, ""), `/\`) {
		return nil, damaged("lists an invalid folder")
	}
	return &m, nil
}

// Open reads the manifest of the backup in a folder. It returns ErrUnfinished, ErrArchived or a *DamagedError.
func Open(ctx context.Context, place Place, folder string) (*Manifest, error) {
	name := folder + "/" + manifestName
	data, err := place.Read(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", folder, ErrUnfinished)
	}
	if err != nil {
		return nil, err
	}
	return decode(name, data)
}

// Found is a folder with either its manifest or the error from opening it.
type Found struct {
	Folder string
	*Manifest
	Err error
	// Newest means that the backup was selected as the newest, not by name. An interrupted restore then resumes
	// from the backup that it started with.
	Newest bool
	// FutureDated lists the folders that were skipped in that selection. See SkipFutureDated.
	FutureDated []string

	// chain caches the result of Chain.
	chain []*Found
	// written caches the result of writtenAt.
	written time.Time
	// intact is set once the backup has passed its integrity check.
	intact bool
	// unpacked is set for a backup inside a packed set. Folder is then the set's folder.
	unpacked *unpacked
	// borrowed locates the members of a tenant's set that come from the packs of other sets. See gapFiller.
	borrowed map[string]*unpacked
}

// List returns the backups in a location, sorted by tenant, namespace and time.
func List(ctx context.Context, place Place) ([]Found, error) {
	folders, err := place.Folders(ctx)
	if err != nil {
		return nil, err
	}
	slices.Sort(folders)
	list, err := openAll(ctx, place, folders)
	return slices.DeleteFunc(list, func(b Found) bool { // ignore unrelated folders
		return b.Err != nil && !mayBeBackup(b.Folder)
	}), err
}

// mayBeBackup reports whether a folder is named like a backup.
func mayBeBackup(folder string) bool { return strings.Count(folder, ".") == 2 || nameOf(folder) != "" }

// openAll opens the backups in the given folders. It fails only if the store does.
func openAll(ctx context.Context, place Place, folders []string) ([]Found, error) {
	list := make([]Found, len(folders))
	group, opening := errgroup.WithContext(ctx)
	group.SetLimit(atOnce)
	for i, folder := range folders {
		group.Go(func() error {
			m, err := Open(opening, place, folder)
			list[i] = Found{Folder: folder, Manifest: m, Err: err}
			if _, unusable := errors.AsType[*StoreError](err); unusable || opening.Err() != nil {
				return err
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return list, nil
}
