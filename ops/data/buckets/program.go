package buckets

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"
)

// ProgramName is the name of the program that speaks to the stores.
const ProgramName = "flotilla-buckets"

const (
	// buildMax is how long downloading and building the libraries may take on a slow machine.
	buildMax = 30 * time.Minute
	// quietBuild is for how long a build says nothing: it takes less when all of it is in Go's cache.
	quietBuild = 3 * time.Second
	// buildNews is the time between two lines about a build.
	buildNews = 15 * time.Second
)

type progressKey struct{}

// WithProgress returns a context that reports the helper binary's build progress, in full sentences.
func WithProgress(ctx context.Context, tell func(line string)) context.Context {
	return context.WithValue(ctx, progressKey{}, tell)
}

// Program returns the path of the program: beside this one, as releases have it, or in PATH. If it is in neither place
// but this program was built here, it is built from the same sources. Go's cache keeps it for the next time.
func Program(ctx context.Context) (string, error) {
	self, err := os.Executable()
	if err == nil {
		self, err = filepath.EvalSymlinks(self)
	}
	if err == nil {
		if path, err := exec.LookPath(filepath.Join(filepath.Dir(self), ProgramName)); err == nil {
			return path, nil
		}
	}
	if path, err := exec.LookPath(ProgramName); err == nil {
		return path, nil
	}
	_, file, _, _ := runtime.Caller(0)
	path, err := build(ctx, filepath.Join(filepath.Dir(file), "..", "..", ".."))
	if err != nil {
		return "", fmt.Errorf("object storage requires %s next to flotilla or in PATH: install it from the release, or run "+
			"'go install ./ops/cmd/%[1]s' in a clone (it cannot be built here: %w)", ProgramName, err)
	}
	return path, nil
}

// build builds the program of the module in root, whose go.mod names it as a tool.
func build(ctx context.Context, root string) (string, error) {
	if err := checkSources(root); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, buildMax)
	defer cancel()
	var path, said bytes.Buffer
	cmd := exec.CommandContext(ctx, "go", "tool", "-n", ProgramName)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = root, &path, &said, time.Second
	cmd.Env = append(os.Environ(), "GOWORK=off")
	ended := make(chan error, 1)
	go func() { ended <- cmd.Run() }()
	tell, _ := ctx.Value(progressKey{}).(func(string))
	for begun, next := time.Now(), quietBuild; ; next = buildNews {
		select {
		case err := <-ended:
			if err != nil {
				lines := strings.Split(strings.TrimSpace(said.String()), "\n") // those before the last are about downloads
				return "", errors.New(strings.TrimSuffix(err.Error()+": "+lines[len(lines)-1], ": "))
			}
			return strings.TrimSpace(path.String()), nil
		case <-time.After(next):
			if tell != nil {
				tell(fmt.Sprintf("building %s for object storage, which takes a minute or two the first time (%s so far)", ProgramName, time.Since(begun).Round(time.Second)))
			}
		}
	}
}

// checkSources rejects sources that are missing, or that another user could have replaced. The built binary
// runs as this user.
func checkSources(root string) error {
	if _, err := os.Stat(filepath.Join(root, "ops", "cmd", ProgramName)); err != nil || !filepath.IsAbs(root) {
		return errors.New("the source code is not on this machine")
	}
	for dir := root; ; dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		if err != nil {
			return err
		}
		owner, ok := info.Sys().(*syscall.Stat_t)
		open := info.Mode()&0o002 != 0 && (dir == root || info.Mode()&os.ModeSticky == 0)
		if !ok || owner.Uid != 0 && int(owner.Uid) != os.Geteuid() || open {
			return fmt.Errorf("another user can change the sources in %s", dir)
		}
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
}
