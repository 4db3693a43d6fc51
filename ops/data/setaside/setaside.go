// Package setaside stores replicas that hold committed entries which the rest of their shard lacks.
// A node saves such a replica before it replaces it, so that an operator can export the lost writes
// with 'flotilla recover --export'. Only the operator deletes the files.
//
// Each replica is one self-contained file:
//
//	DIR/set-aside/shard-2-replica-1-index-57-9f86d081884c7d65.replica
//
//	| "FLOTASID" | length of metadata | metadata | CRC-32C of all before | state           |
//	| 8 B        | 4 B, big endian    | JSON     | 4 B, big endian       | snapshot stream |
//
// The snapshot stream has its own checksums. The name ends with a hash of the stream, so saving the
// same state again replaces the file, and saving a different state never does.
//
// A shard knows namespaces only by number. The node therefore looks their names up in the catalog,
// and stores them in a second file with the suffix ".names". Export also works without that file.
package setaside

import (
	"bufio"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	"github.com/flotillakv/flotilla/ops/data/datadir"
)

const (
	dirName         = "set-aside"
	suffix          = ".replica"
	temporarySuffix = ".tmp"

	magic            = "FLOTASID"
	formatVersion    = 1
	metadataBytesMax = 1 << 20
)

// Replica describes a replica that was set aside.
type Replica struct {
	// Shard and Replica identify the replica.
	Shard   uint64 `json:"shard"`
	Replica uint64 `json:"replica"`
	// AppliedIndex is the last log entry that the state includes.
	AppliedIndex uint64 `json:"applied_index"`
	// LastWrite is the time of the replica's last write, or zero if it is unknown.
	LastWrite time.Time `json:"last_write,omitzero"`
	// SetAside is when the replica was saved. Save defaults it to the current time.
	SetAside time.Time `json:"set_aside"`
	// ClusterID is the replica's cluster. Save defaults it to that of the data directory.
	ClusterID string `json:"cluster_id,omitempty"`

	// Path is the file, and Bytes its size. List sets them.
	Path  string `json:"-"`
	Bytes int64  `json:"-"`
	// Err is set by List if the file's metadata cannot be read. It names the file.
	Err error `json:"-"`
}

type metadata struct {
	FormatVersion int `json:"format_version"`
	Replica
}

// Dir returns the directory in which a data directory keeps its set-aside replicas.
func Dir(dataDir string) string { return filepath.Join(dataDir, dirName) }

// Save stores a replica durably and atomically, and returns the path of its file. write produces
// the shard's state, as store.Snapshot.WriteTo does.
//
// Save can be repeated after a crash or an error. It always writes a new file, because a file
// that is readable after a failed fsync may not be on disk. It removes its temporary file if it
// fails. Different replicas can be saved concurrently.
func Save(dataDir string, r Replica, write func(io.Writer) error) (path string, err error) {
	if path, err = save(dataDir, r, write); err != nil {
		return "", fmt.Errorf("set aside replica %d of shard %d: %w", r.Replica, r.Shard, err)
	}
	return path, nil
}

func save(dataDir string, r Replica, write func(io.Writer) error) (string, error) {
	if r.SetAside.IsZero() {
		r.SetAside = time.Now()
	}
	r.SetAside, r.LastWrite = r.SetAside.UTC(), r.LastWrite.UTC()
	if r.ClusterID == "" {
		identity, _, err := datadir.Recorded(dataDir)
		if err != nil {
			return "", err
		}
		r.ClusterID = identity.ClusterID
	}
	dir := Dir(dataDir)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	prefix := fmt.Sprintf("shard-%d-replica-%d-", r.Shard, r.Replica)
	if err := removeTemporary(dir, prefix); err != nil {
		return "", err
	}
	file, err := os.CreateTemp(dir, prefix+"*"+temporarySuffix)
	if err != nil {
		return "", err
	}
	hash, err := fill(file, r, write)
	if err := fsync.Close(file, err); err != nil {
		return "", errors.Join(err, os.Remove(file.Name()))
	}
	path := filepath.Join(dir, fmt.Sprintf("%sindex-%d-%x%s", prefix, r.AppliedIndex, hash[:8], suffix))
	if err := fsync.Commit(file.Name(), path); err != nil {
		return "", err
	}
	// The parent is synced even if the directory existed: an earlier attempt may have failed before its sync.
	return path, fsync.Dir(dataDir)
}

// removeTemporary removes the files that a crash left while one replica was being saved.
func removeTemporary(dir, prefix string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if name := entry.Name(); strings.HasPrefix(name, prefix) && strings.HasSuffix(name, temporarySuffix) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, name)))
		}
	}
	return err
}

// fill writes the file, and returns the hash of the state.
func fill(file *os.File, r Replica, write func(io.Writer) error) ([]byte, error) {
	text, err := json.Marshal(metadata{FormatVersion: formatVersion, Replica: r})
	if err != nil {
		return nil, err
	}
	header := append(binary.BigEndian.AppendUint32([]byte(magic), uint32(len(text))), text...)
	header = binary.BigEndian.AppendUint32(header, checksum(header))
	out, hash := bufio.NewWriter(file), sha256.New()
	if _, err := out.Write(header); err != nil {
		return nil, err
	}
	if err := write(io.MultiWriter(out, hash)); err != nil {
		return nil, err
	}
	return hash.Sum(nil), out.Flush()
}

// List returns the replicas that are set aside in a data directory, ordered by shard and time. It
// requires no lock and changes nothing. A file whose metadata is unreadable is listed with Err set.
func List(dataDir string) ([]Replica, error) {
	entries, err := os.ReadDir(Dir(dataDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the set-aside replicas: %w", err)
	}
	var list []Replica
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), suffix) {
			continue
		}
		path := filepath.Join(Dir(dataDir), entry.Name())
		r, state, err := Open(path)
		switch {
		case err == nil:
			_ = state.Close() // it was only read
		case errors.Is(err, fs.ErrNotExist): // deleted since the directory was read
			continue
		default:
			r = Replica{Path: path, Err: err}
			_, _ = fmt.Sscanf(entry.Name(), "shard-%d-replica-%d-index-%d-", &r.Shard, &r.Replica, &r.AppliedIndex) // best effort
		}
		list = append(list, r)
	}
	slices.SortStableFunc(list, func(a, b Replica) int {
		return cmp.Or(cmp.Compare(a.Shard, b.Shard), a.SetAside.Compare(b.SetAside))
	})
	return list, nil
}

// Delete permanently removes a replica that List returned. Only an operator's command may call it.
func (r Replica) Delete() error {
	err := os.Remove(r.Path)
	if err == nil && r.HasNames() {
		err = os.Remove(r.NamesPath())
	}
	if err == nil {
		err = fsync.Dir(filepath.Dir(r.Path))
	}
	if err != nil {
		return fmt.Errorf("delete a set-aside replica: %w", err)
	}
	return nil
}

// Open reads the metadata of a file, and returns a reader of its snapshot stream, which the caller
// closes. Errors name the file.
func Open(path string) (Replica, io.ReadCloser, error) {
	file, err := os.Open(path)
	if err != nil {
		return Replica{}, nil, err
	}
	r, err := readHeader(file)
	if err != nil {
		return Replica{}, nil, errors.Join(err, file.Close())
	}
	return r, file, nil
}

func readHeader(file *os.File) (Replica, error) {
	damaged := func(why string) (Replica, error) {
		return Replica{}, fmt.Errorf("%s is damaged: %s", file.Name(), why)
	}
	info, err := file.Stat()
	if err != nil {
		return Replica{}, err
	}
	const fixedBytes, checksumBytes = len(magic) + 4, 4
	if info.Size() < int64(fixedBytes) {
		return damaged("it is truncated")
	}
	header := make([]byte, fixedBytes)
	if _, err := io.ReadFull(file, header); err != nil {
		return Replica{}, err
	}
	length := binary.BigEndian.Uint32(header[len(magic):])
	if string(header[:len(magic)]) != magic || length > metadataBytesMax {
		return damaged("its header is invalid")
	}
	end := fixedBytes + int(length)
	if info.Size() < int64(end+checksumBytes) {
		return damaged("it is truncated")
	}
	header = slices.Concat(header, make([]byte, length+checksumBytes))
	if _, err := io.ReadFull(file, header[fixedBytes:]); err != nil {
		return Replica{}, err
	}
	var m metadata
	if binary.BigEndian.Uint32(header[end:]) != checksum(header[:end]) || json.Unmarshal(header[fixedBytes:end], &m) != nil {
		return damaged("the checksum of its header is wrong")
	}
	if m.FormatVersion != formatVersion {
		return Replica{}, fmt.Errorf("%s has format version %d, and this version reads %d: use a newer flotilla", file.Name(), m.FormatVersion, formatVersion)
	}
	m.Path, m.Bytes = file.Name(), info.Size()
	return m.Replica, nil
}

func checksum(data []byte) uint32 { return crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) }
