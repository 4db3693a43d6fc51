package joinsecret

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	"github.com/flotillakv/flotilla/internal/textfile"
)

// ownMax limits the own secrets in a file, because each makes every handshake longer.
const ownMax = 8

// errInvalid marks a file that exists, but must not be used.
var errInvalid = errors.New("invalid join secret file")

// readFile returns the secrets in a file.
func readFile(path string) ([]*secret, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		return nil, fmt.Errorf("%w: %s is a directory", errInvalid, path)
	}
	text, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	if info.Mode().Perm()&0o007 != 0 {
		return nil, fmt.Errorf("%w: all users have access to %s: run 'chmod 600' on it", errInvalid, path)
	}
	list, err := parse(string(text))
	if err == nil && len(ofKind(list, false)) > ownMax {
		err = fmt.Errorf("it contains more than %d secrets", ownMax)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", errInvalid, path, err)
	}
	return list, nil
}

// addToFile appends a secret unless the file makes it unnecessary, and returns the file's secrets. It locks the file, because nodes
// that start together must end up with the same secret. It writes in place, because the directory may be read-only.
func addToFile(path string, s *secret, unnecessary func([]*secret) bool) (list []*secret, err error) {
	if err := fsync.MkdirAll(filepath.Dir(path)); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { err = fsync.Close(file, err) }()
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX); err != nil {
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	if list, err = readFile(path); err != nil || unnecessary(list) {
		return list, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	line := s.line()
	if info.Size() > 0 { // the last line may lack its line break
		line = "\n" + line
	}
	if _, err = file.WriteString(line); err == nil {
		list, err = readFile(path) // the line is unreadable in a UTF-16 file
	}
	if err != nil {
		return nil, errors.Join(err, file.Truncate(info.Size()))
	}
	return list, fsync.Dir(filepath.Dir(path))
}
