package engine

import (
	"bytes"
	"crypto/md5" //nolint:gosec // dragonboat's status file uses MD5 as its checksum
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// dragonboat names its directory after the hostname, records the name in a status file, and fails to start under
// another name. Hostnames of containers and laptops change, and nodes are identified by ID. So the directory and
// the file are updated before dragonboat starts. The file's format is:
//
//	| the last 8 bytes of the MD5 of the rest | raftpb.RaftDataStatus |
const (
	statusName     = "dragonboat.ds"
	statusSumBytes = 8
)

func statusSum(status []byte) []byte {
	sum := md5.Sum(status) //nolint:gosec // dragonboat's status file uses MD5 as its checksum
	return sum[md5.Size-statusSumBytes:]
}

// cutStatusSum returns what follows the checksum in one of the engine's small files, and whether the checksum matches.
func cutStatusSum(content []byte) (encoded []byte, ok bool) {
	if len(content) < statusSumBytes {
		return nil, false
	}
	return content[statusSumBytes:], bytes.Equal(content[:statusSumBytes], statusSum(content[statusSumBytes:]))
}

// AdoptHostname renames the engine's directory and rewrites its status file, so that the engine starts under the given
// hostname. It can be repeated after a crash.
func AdoptHostname(dir, name string) error {
	path := filepath.Join(dir, statusName)
	content, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !fsync.IsUnreadable(err) {
		return err
	}
	var status raftpb.RaftDataStatus
	if encoded, ok := cutStatusSum(content); !ok || status.Unmarshal(encoded) != nil {
		// The status file is missing or damaged. The engine will write a new one (see removeDamagedFlags).
		return renameEngineFiles(dir, "", name)
	}
	if status.Hostname == name || status.Hostname == "" {
		return nil
	}
	if err := renameEngineFiles(dir, status.Hostname, name); err != nil {
		return err
	}
	status.Hostname = name
	encoded := raftpb.MustMarshal(&status)
	if err := fsync.Overwrite(path+".new", append(statusSum(encoded), encoded...)); err != nil {
		return err
	}
	return fsync.Rename(path+".new", path)
}

// renameEngineFiles renames the engine's directory from the recorded hostname to the current one.
func renameEngineFiles(dir, noted, name string) error {
	deployments, err := fs.Glob(os.DirFS(dir), "*/"+strings.Repeat("[0-9]", 20))
	if err != nil {
		return err
	}
	var names []string
	for _, deployment := range deployments {
		names = append(names, filepath.Dir(deployment))
	}
	hasNoted, hasName := slices.Contains(names, noted), slices.Contains(names, name)
	switch {
	case hasName && !hasNoted:
		// An earlier attempt renamed the directory, and crashed before it updated the status file.
		return nil
	case hasName && strings.EqualFold(noted, name):
		// The names differ only in case. The engine ignores that difference, so it has already started a new log under the new
		// name.
		return nil
	case hasName:
		// The directory with the new name holds only an empty log, which a failed start left behind.
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return err
		}
	case !hasNoted && len(names) == 1:
		// An earlier attempt renamed the directory and crashed, and the hostname has changed again since.
		noted = names[0]
	case !hasNoted:
		// There is no directory to rename. The replicas will detect that their logs are missing.
		return nil
	}
	return fsync.Rename(filepath.Join(dir, noted), filepath.Join(dir, name))
}
