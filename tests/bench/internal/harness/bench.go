package harness

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

const (
	flotillaModule = "github.com/flotillakv/flotilla"
	etcdPackage    = "go.etcd.io/etcd/server/v3"
)

// Bench holds the options and shared state of one benchmark run.
type Bench struct {
	Opts     Options
	Out      io.Writer
	Progress *Progress
	Header   Header
	results  []any
	Dir      string // holds all files that the run writes
	// FirstScrub is when the server under test starts its first disk scrub. It is zero without -scrub.
	FirstScrub time.Time
	// ServerCPU identifies the CPU that all servers are pinned to. It is empty without -pin.
	ServerCPU string
}

// New creates a run and its temporary directory.
func New(o Options, out, progressOut io.Writer) (*Bench, error) {
	dir, err := os.MkdirTemp(o.Dir, "flotilla-bench-")
	if err != nil {
		return nil, err
	}
	return &Bench{Opts: o, Out: out, Progress: newProgress(progressOut), Header: newHeader(&o), Dir: dir}, nil
}

// CleanUp deletes the run's temporary directory.
func (b *Bench) CleanUp() {
	if err := os.RemoveAll(b.Dir); err != nil {
		b.Progress.Say("left behind: %v", err)
	}
}

// Build builds the binaries that were not passed as flags.
func (b *Bench) Build(ctx context.Context) error {
	if b.Opts.FlotillaPath == "" {
		// Build in the main module, to use the same dependency versions as a release.
		root, err := SourceDir(ctx)
		if err != nil {
			return err
		}
		b.Progress.Say("build flotilla")
		b.Opts.FlotillaPath = filepath.Join(b.Dir, "flotilla-server")
		if _, err := command(ctx, root, "go", "build", "-o", b.Opts.FlotillaPath, "./ops/cmd/flotilla"); err != nil {
			return err
		}
	}
	if (b.Opts.Traces > 0 || b.Opts.Scrub > 0) && b.Opts.BeforePath == "" {
		b.Opts.BeforePath = b.Opts.FlotillaPath
	}
	if b.Opts.EtcdPath == "" && b.Opts.BeforePath == "" && (b.Opts.Compares() || b.Opts.Idle > 0 || b.Opts.Kubernetes > 0 || b.Opts.PlotsDir != "" || b.Opts.Regions > 0 || b.Opts.Watchers > 0 || b.Opts.Clients != nil) {
		path, err := b.BuildProgram(ctx, "etcd-server", etcdPackage)
		if err != nil {
			return err
		}
		b.Opts.EtcdPath = path
	}
	if err := b.absolutePaths(); err != nil {
		return err
	}
	b.Header.Beside = b.Opts.Other()
	if b.Opts.BeforePath != "" || b.Opts.EtcdPath == "" {
		return nil
	}
	version, err := command(ctx, "", b.Opts.EtcdPath, "--version")
	b.Header.Beside = etcdName(version)
	return err
}

// BuildProgram builds a package of this module or its dependencies, and returns the path of the binary.
func (b *Bench) BuildProgram(ctx context.Context, name, pkg string) (path string, err error) {
	b.Progress.Say("build %s", name)
	path = filepath.Join(b.Dir, name)
	_, err = command(ctx, "", "go", "build", "-o", path, pkg)
	return path, err
}

// SourceDir returns the root of the repository.
func SourceDir(ctx context.Context) (string, error) {
	return command(ctx, "", "go", "list", "-m", "-f", "{{.Dir}}", flotillaModule)
}

// etcdName returns "etcd" with the version from the first line of its version output.
func etcdName(version string) string {
	first, _, _ := strings.Cut(version, "\n")
	return strings.TrimSpace("etcd " + strings.TrimPrefix(first, "etcd Version: "))
}

// absolutePaths makes the path options absolute, because servers run in their own directories.
func (b *Bench) absolutePaths() (err error) {
	for _, path := range []*string{&b.Opts.FlotillaPath, &b.Opts.EtcdPath, &b.Opts.BeforePath, &b.Dir} {
		if *path == "" {
			continue
		}
		if *path, err = filepath.Abs(*path); err != nil {
			return err
		}
	}
	return nil
}

func command(ctx context.Context, dir, name string, args ...string) (output string, err error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", cmd, err, stderr.String())
	}
	return strings.TrimSpace(string(out)), nil
}

// MakeSide prepares a server without starting it. It creates the server's directory, and a cgroup if the options require one.
func (b *Bench) MakeSide(name, path string, describe func(o *Options, path, dir string) (*Side, error)) (*Side, error) {
	dir := filepath.Join(b.Dir, name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	s, err := describe(&b.Opts, path, dir)
	if err != nil {
		return nil, err
	}
	s.Dir = dir
	for _, member := range s.Server.Members() {
		member.syncDelay, member.cpu = b.Opts.SyncDelay, b.ServerCPU
	}
	if b.Opts.Cgroup == "" {
		return s, nil
	}
	s.Server.limit, err = newCgroup(b.Opts.Cgroup, filepath.Base(b.Dir)+"-"+name, b.Opts.MemoryLimit)
	return s, err
}

// MakeFlotilla prepares a Flotilla server without starting it.
func (b *Bench) MakeFlotilla(name string) (*Side, error) {
	return b.MakeSide(name, b.Opts.FlotillaPath, NewFlotillaSide)
}

// MakeOther creates the server that Flotilla is compared with.
func (b *Bench) MakeOther(name string) (*Side, error) {
	if b.Opts.BeforePath != "" {
		s, err := b.MakeSide(name, b.Opts.BeforePath, NewFlotillaSide)
		if err == nil {
			s.Name = b.Opts.Other()
		}
		return s, err
	}
	return b.MakeSide(name, b.Opts.EtcdPath, newEtcdSide)
}

// StartSide starts a server and connects to it.
func (b *Bench) StartSide(ctx context.Context, s *Side, clients int) error {
	if _, err := s.Server.Start(ctx); err != nil {
		return err
	}
	if b.Opts.Nodes > 1 && b.Opts.Compares() {
		b.Progress.Say("wait for the leaders of %s", s.Name)
		var err error
		if s.leader, err = s.findLeader(ctx); err != nil {
			return err
		}
	}
	return s.open(clients)
}
