package main

import (
	"context"
	"errors"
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

// bench is one run.
type bench struct {
	opts     options
	out      io.Writer
	progress *progress
	report   report
	dir      string // of everything that the run writes
	// firstScrub is when the measured side starts to scrub. It is zero without -scrub.
	firstScrub time.Time
	// serverCPU is the CPU of all servers. It is empty without -pin.
	serverCPU string
}

func newBench(o options, out, progressOut io.Writer) (*bench, error) {
	dir, err := os.MkdirTemp(o.dir, "flotilla-bench-")
	if err != nil {
		return nil, err
	}
	return &bench{opts: o, out: out, progress: newProgress(progressOut), report: newReport(&o), dir: dir}, nil
}

func (b *bench) cleanUp() {
	if err := os.RemoveAll(b.dir); err != nil {
		b.progress.say("left behind: %v", err)
	}
}

// build makes the binaries that were not given.
func (b *bench) build(ctx context.Context) error {
	if b.opts.flotillaPath == "" {
		// In its own module, with the versions that it is released with.
		root, err := command(ctx, "", "go", "list", "-m", "-f", "{{.Dir}}", flotillaModule)
		if err != nil {
			return err
		}
		b.progress.say("build flotilla")
		b.opts.flotillaPath = filepath.Join(b.dir, "flotilla-server")
		if _, err := command(ctx, root, "go", "build", "-o", b.opts.flotillaPath, "./ops/cmd/flotilla"); err != nil {
			return err
		}
	}
	if (b.opts.traces > 0 || b.opts.scrub > 0) && b.opts.beforePath == "" {
		b.opts.beforePath = b.opts.flotillaPath
	}
	if b.opts.etcdPath == "" && b.opts.beforePath == "" && (b.opts.compares() || b.opts.idle > 0 || b.opts.kubernetes > 0 || b.opts.plotsDir != "" || b.opts.regions > 0) {
		b.progress.say("build etcd")
		b.opts.etcdPath = filepath.Join(b.dir, "etcd-server")
		if _, err := command(ctx, "", "go", "build", "-o", b.opts.etcdPath, etcdPackage); err != nil {
			return err
		}
	}
	if err := b.absolutePaths(); err != nil {
		return err
	}
	b.report.Beside = b.opts.other()
	if b.opts.beforePath != "" || b.opts.etcdPath == "" {
		return nil
	}
	version, err := command(ctx, "", b.opts.etcdPath, "--version")
	b.report.Beside = etcdName(version)
	return err
}

// etcdName is etcd with its version, which is on the first line of what it says of itself.
func etcdName(version string) string {
	first, _, _ := strings.Cut(version, "\n")
	return strings.TrimSpace("etcd " + strings.TrimPrefix(first, "etcd Version: "))
}

// absolutePaths makes paths hold for servers, which run in their own directory.
func (b *bench) absolutePaths() (err error) {
	for _, path := range []*string{&b.opts.flotillaPath, &b.opts.etcdPath, &b.opts.beforePath, &b.dir} {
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

// makeSide makes a directory for a server, and its cgroup if one is asked for.
func (b *bench) makeSide(name, path string, describe func(o *options, path, dir string) (*side, error)) (*side, error) {
	dir := filepath.Join(b.dir, name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	s, err := describe(&b.opts, path, dir)
	if err != nil {
		return nil, err
	}
	s.dir = dir
	for _, member := range s.server.members() {
		member.syncDelay, member.cpu = b.opts.syncDelay, b.serverCPU
	}
	if b.opts.cgroup == "" {
		return s, nil
	}
	s.server.limit, err = newCgroup(b.opts.cgroup, filepath.Base(b.dir)+"-"+name, b.opts.memoryLimit)
	return s, err
}

func (b *bench) makeFlotilla(name string) (*side, error) {
	return b.makeSide(name, b.opts.flotillaPath, newFlotillaSide)
}

// makeOther makes what Flotilla is measured beside.
func (b *bench) makeOther(name string) (*side, error) {
	if b.opts.beforePath != "" {
		s, err := b.makeSide(name, b.opts.beforePath, newFlotillaSide)
		if err == nil {
			s.name = b.opts.other()
		}
		return s, err
	}
	return b.makeSide(name, b.opts.etcdPath, newEtcdSide)
}

// startSide starts a server and connects to it.
func (b *bench) startSide(ctx context.Context, s *side, clients int) error {
	if _, err := s.server.start(ctx); err != nil {
		return err
	}
	if b.opts.nodes > 1 && b.opts.compares() {
		b.progress.say("wait for the leaders of %s", s.name)
		var err error
		if s.leader, err = s.findLeader(ctx); err != nil {
			return err
		}
	}
	return s.open(clients)
}

// withSides runs both servers, which have no keys yet, until do returns. Their data is gone then.
func (b *bench) withSides(ctx context.Context, do func(both[*side]) error) error {
	ours, err := b.makeFlotilla("flotilla")
	if err != nil {
		return err
	}
	defer ours.discard()
	if b.opts.traces > 0 {
		stop, err := sendTraces(ours.server, b.opts.traces)
		if err != nil {
			return err
		}
		defer stop() //nolint:errcheck // what it still has is dropped either way
	}
	if b.opts.scrub > 0 {
		for _, member := range ours.server.members() {
			member.args = append(member.args, "--scrub-interval", b.opts.scrub.String())
		}
	}
	theirs, err := b.makeOther(b.opts.other())
	if err != nil {
		return err
	}
	defer theirs.discard()
	err = b.startSide(ctx, ours, b.opts.flotillaClients)
	if err == nil && b.opts.scrub > 0 {
		b.progress.say("wait for the first scrub")
		first := min(b.opts.scrub, 5*time.Minute)
		b.firstScrub = time.Now().Add(first)
		err = wait(ctx, first/2) // so that the other side's first scrub starts after the measurement
	}
	err = errors.Join(err, b.startSide(ctx, theirs, b.opts.etcdClients))
	if err != nil {
		return err
	}

	return do(both[*side]{ours, theirs})
}

// compare runs both servers under the same load and prints the results.
func (b *bench) compare(ctx context.Context) error {
	return b.withSides(ctx, func(sides both[*side]) error { return b.compareSides(ctx, sides) })
}

func (b *bench) compareSides(ctx context.Context, sides both[*side]) error {
	d := newData(b.opts.keys, b.opts.valueBytes)
	d.spread = b.opts.spread
	if err := b.noteMemory("empty", sides); err != nil {
		return err
	}
	if err := b.preload(ctx, sides, d); err != nil {
		return err
	}
	if err := b.noteMemory("after preload", sides); err != nil {
		return err
	}
	if err := wait(ctx, time.Until(b.firstScrub)); err != nil {
		return err
	}
	for _, w := range b.opts.workloads {
		for _, callers := range b.opts.callers {
			row, err := b.measure(ctx, sides, d, w, callers)
			if err != nil {
				return err
			}
			b.report.Comparison = append(b.report.Comparison, row)
		}
	}
	if len(b.opts.workloads) > 0 {
		if err := b.noteMemory("after the run", sides); err != nil {
			return err
		}
	}
	if b.opts.steady > 0 {
		if err := b.measureSteady(ctx, sides, d); err != nil {
			return err
		}
	}
	if b.opts.watches > 0 {
		if err := b.measureFanOut(ctx, sides, d); err != nil {
			return err
		}
	}
	if b.opts.idleWatches > 0 {
		if err := b.measureIdleWatches(ctx, sides); err != nil {
			return err
		}
	}
	if b.opts.restart {
		if err := b.measureRestart(ctx, sides); err != nil {
			return err
		}
	}
	b.report.printComparison(b.out, b.opts)
	return nil
}

// preload writes all keys to both.
func (b *bench) preload(ctx context.Context, sides both[*side], d data) error {
	for _, s := range sides.list() {
		if err := preload(ctx, s, d, b.progress); err != nil {
			return err
		}
	}
	return nil
}

// measure measures one workload with one number of callers.
func (b *bench) measure(ctx context.Context, sides both[*side], d data, w workload, n int) (row comparison, err error) {
	var callers both[[]*caller]
	for i, s := range sides.list() {
		*callers.at(i) = newCallers(s, d, n)
		if err := prepareCallers(ctx, w, *callers.at(i)); err != nil {
			return row, fmt.Errorf("prepare %s of %s: %w", w.name, s.name, err)
		}
		if _, err := runSlice(ctx, s, w, *callers.at(i), b.opts.warmUp); err != nil {
			return row, err
		}
		if _, err := settle(ctx, s.server, b.opts.pause); err != nil {
			return row, err
		}
	}
	var results both[[]sliceResult]
	for range b.opts.rounds {
		for i, s := range sides.list() {
			r, err := runSlice(ctx, s, w, *callers.at(i), b.opts.slice)
			if err != nil {
				return row, err
			}
			putOff, err := settle(ctx, s.server, b.opts.pause)
			if err != nil {
				return row, err
			}
			r.serverCPU += putOff
			*results.at(i) = append(*results.at(i), r)
		}
	}
	row = comparison{
		Workload: w.name, Callers: n, Keys: d.keys, ValueBytes: d.valueBytes,
		both: both[result]{summarize(results.Flotilla), summarize(results.Etcd)},
	}
	b.progress.say("%s, %d callers: flotilla %s/s, %s %s/s", w.name, n,
		thousands(row.Flotilla.OpsPerSecond), b.opts.other(), thousands(row.Etcd.OpsPerSecond))
	for i, s := range sides.list() {
		if b.opts.profileDir != "" {
			if err := b.profile(ctx, s, w, *callers.at(i)); err != nil {
				return row, err
			}
		}
		if err := finishCallers(ctx, w, *callers.at(i)); err != nil {
			return row, fmt.Errorf("finish %s of %s: %w", w.name, s.name, err)
		}
	}
	return row, nil
}

// noteMemory notes what both servers hold at a moment of the run.
func (b *bench) noteMemory(moment string, sides both[*side]) error {
	row := memoryRow{Moment: moment}
	for i, s := range sides.list() {
		u, err := s.server.usage()
		if err != nil {
			return err
		}
		disk, err := diskBytes(s.server.dir)
		if err != nil {
			return err
		}
		*row.at(i) = footprint{memory: u.memory, Disk: disk}
	}
	b.report.Memory = append(b.report.Memory, row)
	return nil
}
