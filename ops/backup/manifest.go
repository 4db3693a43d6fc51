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
)

const (
	// Format is the version of the files that this version writes,
	Format = 1
	// packedFormat that of packed sets, which earlier versions would take for whole without their packs. It reads none of later ones.
	packedFormat = 2
)

const manifestName = "manifest.json"

// A Manifest says what a backup is.
type Manifest struct {
	// Format is the version of the files.
	Format int `json:"format"`
	// Tenant and Namespace are what was backed up. A set has no namespace, and that of a cluster no tenant either.
	Tenant    string `json:"tenant"`
	Namespace string `json:"namespace"`
	// Members are the folders of the backups that a set is made of.
	Members []string `json:"members,omitempty"`
	// Missing are the tenants, and TENANT/NAMESPACE, that a set lacks, as they could not be backed up.
	Missing []string `json:"missing,omitempty"`
	// Packed is nil unless it is a packed set, whose History is its packs.
	Packed *Packing `json:"packed,omitempty"`
	End
	// EncryptedTo are the public keys that the parts are encrypted to; none if they are not.
	EncryptedTo []string `json:"encrypted_to,omitempty"`
	// History are the files with what was written to keys, and Parts those with the rest, both in their order.
	History []Part `json:"history"`
	Parts   []Part `json:"parts"`
}

// End is what is known of a backup once all is read.
type End struct {
	// Time is the moment whose state the backup has, and Revision the namespace's revision then.
	Time     time.Time `json:"time"`
	Revision uint64    `json:"revision,string"`
	// Keys is about how many keys there were.
	Keys uint64 `json:"keys,string"`
	// State is the state of AdminService.ReadBackup.
	State []byte `json:"state"`
	// Source is the same in all backups of a namespace, and another one once it was deleted and made again. It begins with the id of
	// the cluster, which is all that sets have: see Manifest.Cluster.
	Source string `json:"source"`
	// Base is the folder of the backup that has what was written to keys until Since, its revision; empty if this one
	// has all.
	Base  string `json:"base,omitempty"`
	Since uint64 `json:"since,omitempty,string"`
	// Moments tell when the namespace had which revision.
	Moments []Moment `json:"moments,omitempty"`
}

// Moment says which revision was the newest at a time.
type Moment struct {
	TimeMS   int64  `json:"t"`
	Revision uint64 `json:"r"`
}

// Cluster is the id of the cluster that was backed up.
func (m *Manifest) Cluster() string {
	id, _, _ := strings.Cut(m.Source, "/")
	return id
}

// Part is a file with rows.
type Part struct {
	Name string `json:"name"`
	// Bytes is how large the file is, and RowsBytes what it is when it is not compressed.
	Bytes     int `json:"bytes"`
	RowsBytes int `json:"rows_bytes"`
	// SHA256 is that of the file, in hexadecimal.
	SHA256 string `json:"sha256"`
	// First and Last are the names of the first and the last record of a pack.
	First string `json:"first,omitempty"`
	Last  string `json:"last,omitempty"`
}

// Bytes is how large the files are together.
func (m *Manifest) Bytes() (sum int) {
	for _, p := range m.files() {
		sum += p.Bytes
	}
	return sum
}

func (m *Manifest) files() []Part { return slices.Concat(m.History, m.Parts) }

// sealed is the file: the manifest as it stands there, with its checksum.
type sealed struct {
	SHA256   string          `json:"sha256"`
	Manifest json.RawMessage `json:"manifest"`
}

func sumOf(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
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

// A DamagedError says which file of a backup is not as it was written.
type DamagedError struct {
	// File is its name.
	File string
	// Why says what is wrong with it.
	Why string
}

func (e *DamagedError) Error() string {
	return fmt.Sprintf("%s %s: restore another backup, or get another copy of this file", e.File, e.Why)
}

// ErrUnfinished says that a folder has no manifest.
var ErrUnfinished = errors.New("it has no " + manifestName + ", so it is incomplete or not a backup: delete it and take a new backup")

// decode reads a manifest. The file is named in errors.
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
	if strings.ContainsAny(m.Base+strings.Join(m.Members, ""), `/\`) {
		return nil, damaged("lists an invalid folder")
	}
	return &m, nil
}

// Open reads the manifest of the backup in a folder. It returns ErrUnfinished, or a *DamagedError.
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

// Found is a folder, and the backup in it or why there is none that can be used.
type Found struct {
	Folder string
	*Manifest
	Err error
	// Newest says that it was taken as the newest one, and not by its name. A restore that has begun with an earlier one goes on with
	// that.
	Newest bool

	// chain is this one and those that it goes on with, if they were opened already.
	chain []*Found
	// intact says that it was looked at whether it can be restored.
	intact bool
	// unpacked is nil unless it lies in a packed set, whose folder it then has.
	unpacked *unpacked
}

// List lists the backups of a place by tenant, namespace and time.
func List(ctx context.Context, place Place) ([]Found, error) {
	folders, err := place.Folders(ctx)
	if err != nil {
		return nil, err
	}
	slices.Sort(folders)
	list, err := openAll(ctx, place, folders)
	return slices.DeleteFunc(list, func(b Found) bool { // others' folders are none of ours
		return b.Err != nil && strings.Count(b.Folder, ".") != 2 && nameOf(b.Folder) == ""
	}), err
}

// openAll opens the backups in some folders. It fails if the place does.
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
