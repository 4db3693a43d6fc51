package engine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/raft/raftlog"
)

// The engine panics if its own files are damaged, so they are checked before it starts. Some files need no check, because the
// engine never reads them: snapshot.metadata, DELETED.dragonboat, and the files of snapshots that a replica took itself. Missing
// directories need no check either, because the engine creates them.

// removeDamagedFlags deletes three kinds of small engine files if they are corrupt or unreadable. No information is lost. The
// engine recreates dragonboat.ds and NODEHOST.ID from its configuration, and dragonboat.snapshot.message only repeats the name of
// its directory.
func removeDamagedFlags(dir string, log *slog.Logger) error {
	for _, pattern := range []string{statusName, "NODEHOST.ID", "*/*/snapshot-part-*/*/snapshot-????????????????/dragonboat.snapshot.message"} {
		found, err := fs.Glob(os.DirFS(dir), pattern)
		if err != nil {
			return err
		}
		for _, name := range found {
			path := filepath.Join(dir, name)
			content, err := os.ReadFile(path)
			if err != nil && !fsync.IsUnreadable(err) {
				return err
			}
			if _, ok := cutStatusSum(content); ok {
				continue
			}
			if err := os.Remove(path); err != nil {
				return err
			}
			log.Warn("a file of the Raft engine was damaged and is replaced; no data was lost", "file", path)
		}
	}
	return nil
}

// snapshotsPattern matches the directory in which the engine keeps a replica's snapshots.
func snapshotsPattern(shard shards.ShardID, replica uint64) string {
	return fmt.Sprintf("*/*/snapshot-part-*/snapshot-%d-%d", shard, replica)
}

// CheckReceivedSnapshot verifies the file of a snapshot that a leader has sent, and reports whether it still contains the state.
// The engine removes the state from the file after restoring it. Damage is reported as a *raftlog.DamagedError.
func CheckReceivedSnapshot(dir string, shard shards.ShardID, replica, index uint64) (hasState bool, err error) {
	name := fmt.Sprintf("snapshot-%016X", index)
	size, err := checkSnapshotFile(dir, snapshotsPattern(shard, replica)+"/"+name+"/"+name+".gbsnap")
	return size > shrunkSnapshotBytes, err
}

// FlushedIndex returns the index up to which a replica has flushed its state, according to the metadata files of the snapshots
// that it took itself. It is needed on nodes that use dragonboat's built-in log store, which cannot be read without the engine.
// FlushedIndex also verifies the newest snapshot's file if a leader sent that snapshot.
func FlushedIndex(dir string, shard shards.ShardID, replica uint64) (flushed uint64, err error) {
	found, err := fs.Glob(os.DirFS(dir), snapshotsPattern(shard, replica)+"/snapshot-????????????????")
	if err != nil {
		return 0, err
	}
	for _, path := range found {
		content, err := os.ReadFile(filepath.Join(dir, path, "snapshot.metadata"))
		if errors.Is(err, fs.ErrNotExist) && path == found[len(found)-1] { // a received snapshot has no metadata file
			_, err = checkSnapshotFile(dir, path+"/*.gbsnap")
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !fsync.IsUnreadable(err) {
			return flushed, err
		}

		var snapshot raftpb.Snapshot
		if encoded, ok := cutStatusSum(content); ok && snapshot.Unmarshal(encoded) == nil && snapshot.Dummy {
			flushed = max(flushed, snapshot.OnDiskIndex)
		}
	}
	return flushed, nil
}

// checkSnapshotFile verifies the snapshot file that matches a pattern, and returns its size or a *raftlog.DamagedError.
// stream_chunks.go describes the format.
func checkSnapshotFile(dir, pattern string) (int64, error) {
	found, err := fs.Glob(os.DirFS(dir), pattern)
	if err != nil {
		return 0, err
	}
	if len(found) == 0 {
		return 0, &raftlog.DamagedError{File: filepath.Join(dir, pattern), Reason: "the snapshot is missing"}
	}
	file, err := os.Open(filepath.Join(dir, found[0]))
	if err != nil {
		return 0, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return 0, err
	}
	if err := readSnapshotFile(file, info.Size()); err != nil {
		return 0, &raftlog.DamagedError{File: file.Name(), Reason: err.Error()}
	}
	return info.Size(), nil
}

var errCorruptSnapshot = errors.New("the snapshot is corrupt or truncated")

func readSnapshotFile(file io.Reader, size int64) error {
	if size < shrunkSnapshotBytes {
		return errCorruptSnapshot
	}
	buffer := make([]byte, min(size, blockBytes+sumBytes))
	check := func(bytes int64, valid func([]byte) bool) error {
		if _, err := io.ReadFull(file, buffer[:bytes]); err != nil || valid(buffer[:bytes]) {
			return err
		}
		return errCorruptSnapshot
	}
	if err := check(headerBytes, isSnapshotHeader); err != nil {
		return err
	}
	blocks := size - headerBytes - trailerBytes
	for left := blocks; left > 0; left -= int64(len(buffer)) {
		if err := check(min(left, int64(len(buffer))), endsWithSum); err != nil {
			return err
		}
	}
	return check(trailerBytes, func(end []byte) bool { return binary.LittleEndian.Uint64(end) == uint64(blocks) })
}

// isSnapshotHeader validates the parts of a snapshot file's header that the engine uses. The checksum is 0 if the engine has
// removed the state from the file. The header's layout is:
//
//	| size, 8 B | raftpb.SnapshotHeader | crc32 of it, 4 B | zeros |
func isSnapshotHeader(content []byte) bool {
	size, rest := binary.LittleEndian.Uint64(content), content[8:]
	var header raftpb.SnapshotHeader
	return size <= uint64(len(rest)-sumBytes) &&
		(binary.BigEndian.Uint32(rest[size:]) == 0 || endsWithSum(rest[:size+sumBytes])) &&
		header.Unmarshal(rest[:size]) == nil &&
		header.Version == 2 && header.ChecksumType == raftpb.CRC32IEEE && header.CompressionType == raftpb.NoCompression
}

func endsWithSum(block []byte) bool {
	end := len(block) - sumBytes
	return end > 0 && crc32.ChecksumIEEE(block[:end]) == binary.BigEndian.Uint32(block[end:])
}

// shrunkSnapshotBytes is the size of a snapshot file once the engine has removed the state from it. The only content that remains
// is dragonboat's empty table of client sessions.
const shrunkSnapshotBytes = headerBytes + 16 + sumBytes + trailerBytes
