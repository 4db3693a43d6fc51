package render

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A rig runs a Renderer in a temporary directory, with a fake server and a fake clock. Shell commands really run, and the clock
// does not advance while they do.
type rig struct {
	t *testing.T

	mu sync.Mutex
	// values holds the fake server's data. If a value is an error, its watch fails with that error. If a value has the type silent, its
	// watch never responds.
	values    map[dependency]any
	changed   chan struct{}
	following int
	lines     []string
}

type silent struct{}

const countReload = "echo >>reloads"

func withRig(t *testing.T, test func(*rig)) {
	t.Helper()
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		test(&rig{t: t, values: map[dependency]any{{kindKey, "a"}: "1"}, changed: make(chan struct{})})
	})
}

func (r *rig) follow(ctx context.Context, d dependency, publish func(any)) error {
	r.locked(func() { r.following++ })
	defer r.locked(func() { r.following-- })
	for {
		r.mu.Lock()
		value, changed := r.values[d], r.changed
		r.mu.Unlock()
		switch value := value.(type) {
		case error:
			return value
		case silent:
		default:
			publish(value)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (r *rig) locked(do func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	do()
}

func (r *rig) set(of kind, name string, value any) {
	r.locked(func() {
		r.values[dependency{of, name}] = value
		close(r.changed)
		r.changed = make(chan struct{})
	})
	synctest.Wait()
}

// change sets a key, and waits for the renderer's debounce period (its Quiet setting) to pass.
func (r *rig) change(key string, value any) {
	r.set(kindKey, key, value)
	r.pass(QuietDefault)
}

func (r *rig) pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// renderer creates a Renderer. The Template field of each file holds the template's text instead of its path.
func (r *rig) renderer(files ...File) *Renderer {
	for i := range files {
		path := fmt.Sprintf("%d.tmpl", i)
		r.write(path, files[i].Template)
		files[i].Template = path
	}
	renderer, err := newRenderer(Config{
		Files: files, Quiet: QuietDefault, DelayMax: DelayMaxDefault,
		Report: func(line string) { r.locked(func() { r.lines = append(r.lines, line) }) },
	}, r.follow)
	require.NoError(r.t, err)
	return renderer
}

func (r *rig) run(files ...File) *Renderer {
	renderer, ended := r.renderer(files...), make(chan error)
	go func() { ended <- renderer.Run(r.t.Context()) }()
	r.t.Cleanup(func() { require.NoError(r.t, <-ended) })
	synctest.Wait()
	return renderer
}

func (r *rig) write(path, text string) { require.NoError(r.t, os.WriteFile(path, []byte(text), 0o600)) }

func (r *rig) has(path, want string, reloads int) {
	r.t.Helper()
	got, err := os.ReadFile(path)
	require.NoError(r.t, err)
	require.Equal(r.t, want, string(got))
	counted, _ := os.ReadFile("reloads")
	require.Len(r.t, counted, reloads, "reloads")
}

func (r *rig) saidOnce(text string) {
	r.t.Helper()
	r.locked(func() {
		require.Equal(r.t, 1, strings.Count(strings.Join(r.lines, "\n"), text), "%q in %q", text, r.lines)
	})
}

func (r *rig) hidden() (names []string) {
	names, err := fs.Glob(os.DirFS("."), ".*")
	require.NoError(r.t, err)
	return names
}

func TestManyChangesCauseOneReload(t *testing.T) {
	withRig(t, func(r *rig) {
		reload := Reload{Command: countReload}
		r.run(File{Template: `{{key "a"}}`, Path: "one", Reload: reload}, File{Template: `{{len (key "a")}}`, Path: "two", Reload: reload})
		r.has("one", "1", 1)
		for i := range 10 {
			r.set(kindKey, "a", strconv.Itoa(10+i))
			r.pass(QuietDefault / 2)
		}
		r.has("one", "1", 1)
		r.pass(QuietDefault / 2)
		r.has("one", "19", 2)
		r.has("two", "2", 2)

		for i := range 20 { // keep changing the key, so that only DelayMax can trigger a render
			r.has("one", "19", 2)
			r.set(kindKey, "a", strconv.Itoa(20+i))
			r.pass(DelayMaxDefault / 20)
		}
		r.has("one", "39", 3)

		r.set(kindKey, "a", "there and back")
		r.change("a", "39")
		r.pass(time.Hour)
		r.has("one", "39", 3)
		require.Empty(r.t, r.hidden())
	})
}

func TestBadDataLeavesTheFileUnchanged(t *testing.T) {
	for want, value := range map[string]any{
		`there is no key "a"`: nil, "produced no output": " \n", "0.tmpl:1:": "fail",
		`the key "a": not allowed`: &flotilla.Error{Code: connect.CodePermissionDenied, Message: "not allowed"},
	} {
		withRig(t, func(r *rig) {
			r.run(
				File{Template: `{{key "a"}}{{if eq (key "a") "fail"}}{{div 1 0}}{{end}}`, Path: "out", Reload: Reload{Command: countReload}},
				File{Template: `{{keyOrDefault "b" 0}}`, Path: "other"},
			)
			r.change("a", value)
			r.change("b", "2")
			r.pass(time.Hour)
			r.has("out", "1", 1)
			r.has("other", "2", 1)
			r.saidOnce("out was not written")
			r.saidOnce(want)
			r.set(kindKey, "a", "3")
			r.pass(followPauseMax + QuietDefault)
			r.has("out", "3", 2)
			r.saidOnce("out is up to date")
		})
	}
}

func TestOutageIsNotTreatedAsAMissingKey(t *testing.T) {
	withRig(t, func(r *rig) {
		r.write("out", "old")
		r.set(kindKey, "a", silent{})
		r.run(File{Template: `{{keyOrDefault "a" "default"}}{{keyOrDefault "b" ""}}`, Path: "out"})
		r.pass(time.Hour)
		r.has("out", "old", 0)
		r.saidOnce(`no response from the server for the key "a"`)
		r.change("a", "1")
		r.change("a", &flotilla.Error{Code: connect.CodeUnavailable})
		r.change("b", "2")
		r.has("out", "12", 0)
	})
}

func TestServiceThatLosesAllInstancesIsRenderedWithItsPreviousInstances(t *testing.T) {
	withRig(t, func(r *rig) {
		r.set(kindService, "orders", []any{"x", "y"})
		r.run(File{Template: `{{service "orders" | join ","}} {{key "a"}}`, Path: "out", Reload: Reload{Command: countReload}})
		r.set(kindService, "orders", []any{"x"})
		r.set(kindService, "orders", []any{})
		r.pass(time.Minute)
		r.has("out", "x,y 1", 1)
		r.change("a", "2")
		r.has("out", "x,y 2", 2)
		r.saidOnce(`keeps the last instances of the service "orders"`)
		r.set(kindService, "orders", []any{"z"})
		r.pass(QuietDefault)
		r.has("out", "z 2", 3)
	})
}

func TestOnlyUsedDependenciesAreWatched(t *testing.T) {
	withRig(t, func(r *rig) {
		r.run(File{Template: `{{keyOrDefault (print "to/" (key "a")) "none"}}`, Path: "one"}, File{Template: `{{key "a"}}`, Path: "two"})
		for _, name := range []string{"2", "3", "4"} {
			r.change("a", name)
			r.has("one", "none", 0)
			r.change("to/"+name, name)
			r.has("one", name, 0)
		}
		r.locked(func() { require.Equal(r.t, 2, r.following) })
		err := r.renderer(File{Template: `{{range 2000}}{{keyExists (print .)}}{{end}}`, Path: "many"}).Once(r.t.Context(), 0)
		require.ErrorContains(r.t, err, "more than 1000 keys")
	})
}

func TestFailedCheckCommandIsRetried(t *testing.T) {
	withRig(t, func(r *rig) {
		r.run(File{
			Template: `{{key "a"}}`, Path: "it's out", Reload: Reload{Command: countReload},
			Check: `echo >>checks; grep -q 1 '{}' || test -e mended || { echo line 1 is wrong; exit 3; }`,
		})
		r.change("a", "2")
		r.pass(7 * time.Second)
		r.has("it's out", "1", 1)
		// Expect five runs of the check command: one for the first version of the file, and four for the second version, after 0, 1, 3
		// and 7 s.
		r.has("checks", "\n\n\n\n\n", 1)
		r.saidOnce("it's out was not written: the check failed (exit status 3): line 1 is wrong")
		require.Empty(r.t, r.hidden())
		r.write("mended", "")
		r.pass(8 * time.Second)
		r.has("it's out", "2", 2)
	})
}

func TestAFailedReloadRollsBackTheFile(t *testing.T) {
	withRig(t, func(r *rig) {
		r.write("broken", "")
		reload := Reload{Command: "test ! -e broken && " + countReload}
		r.run(File{Template: `{{key "a"}}`, Path: "out", Reload: reload}, File{Template: "fixed", Path: "checked", Check: "test -s {}", Reload: reload})
		require.NoFileExists(r.t, "out")
		r.has("checked", "fixed", 0)
		require.NoError(r.t, os.Remove("broken"))
		r.pass(retryFirst)
		r.has("out", "1", 1)

		r.write("broken", "")
		r.change("a", "2")
		r.pass(3 * time.Second)
		r.has("out", "1", 1)
		r.saidOnce("out was rolled back: the reload failed (exit status 1)")
		require.NoError(r.t, os.Remove("broken"))
		r.change("a", "1") // this still reloads, because the application may have read the second version
		r.has("out", "1", 2)
		require.Empty(r.t, r.hidden())
	})
}

// Rolling back a rendered file must not require writing a new file. To simulate a disk that fills up during the reload, the reload
// command creates a directory at the path of the temporary file.
func TestRollbackWritesNothing(t *testing.T) {
	withRig(t, func(r *rig) {
		r.write("out", "old")
		reload := Reload{Command: fmt.Sprintf("mkdir -p .out%s%d/full; false", stagedInfix, os.Getpid())}
		err := r.renderer(File{Template: `{{key "a"}}`, Path: "out", Reload: reload}).Once(r.t.Context(), 0)
		require.ErrorContains(r.t, err, "out was rolled back")
		r.has("out", "old", 0)
	})
}

func TestAPendingReloadSurvivesARestart(t *testing.T) {
	withRig(t, func(r *rig) {
		r.write("out", "old")
		r.write(".out.flotilla-2147483646", "of a process that was killed")
		r.write(".out.flotilla-2147483646-former", "of the same")
		err := r.renderer(File{Template: `{{key "a"}}`, Path: "out", Reload: Reload{Signal: syscall.SIGHUP, PIDFile: "pid"}}).Once(r.t.Context(), 0)
		require.ErrorIs(r.t, err, errNotRunning)
		r.has("out", "1", 0)
		for range 2 {
			require.NoError(r.t, r.renderer(File{Template: `{{key "a"}}`, Path: "out", Reload: Reload{Command: countReload}}).Once(r.t.Context(), 0))
			r.has("out", "1", 1)
		}
		require.Empty(r.t, r.hidden())
	})
}

func TestOneShotRenderWaitsForMissingKeysUntilItsTimeout(t *testing.T) {
	withRig(t, func(r *rig) {
		began := time.Now()
		require.ErrorContains(r.t, r.renderer(File{Template: `{{key "b"}}`, Path: "out"}).Once(r.t.Context(), time.Minute), `no key "b"`)
		require.Equal(r.t, time.Minute, time.Since(began))
		time.AfterFunc(time.Second, func() { r.set(kindKey, "b", "2") })
		require.NoError(r.t, r.renderer(File{Template: `{{key "b"}}`, Path: "out"}).Once(r.t.Context(), time.Minute))
		r.has("out", "2", 0)
	})
}

func TestUnknownAPIKeyStopsTheRenderer(t *testing.T) {
	withRig(t, func(r *rig) {
		unknown := &flotilla.Error{Code: connect.CodeUnauthenticated}
		time.AfterFunc(time.Minute, func() { r.set(kindKey, "a", unknown) })
		require.ErrorIs(r.t, r.renderer(File{Template: `{{key "a"}}`, Path: "out"}).Run(r.t.Context()), unknown)
		r.has("out", "1", 0)
	})
}

func TestRereadingTemplatesLoadsValidChangesAndIgnoresInvalidOnes(t *testing.T) {
	withRig(t, func(r *rig) {
		renderer := r.run(File{Template: `{{key "a"}}`, Path: "out"})
		for _, text := range []string{`new {{key "a"}}`, `{{`} {
			r.write("0.tmpl", text)
			renderer.Reread()
			synctest.Wait()
			r.has("out", "new 1", 0)
		}
		r.saidOnce("out keeps its previous template")
	})
}

func TestSymlinksFileModesAndOwnersArePreserved(t *testing.T) {
	withRig(t, func(r *rig) {
		require.NoError(r.t, os.MkdirAll("real/deep", 0o700))
		r.write("real/file", "old")
		require.NoError(r.t, errors.Join(
			os.Chmod("real/file", 0o604), os.Symlink("real/deep", "dir"), os.Symlink("../file", "real/deep/link"), os.Symlink("real/new", "dangling"),
		))

		owner := os.Getuid()
		if os.Chown("real/file", 1234, 1234) == nil { // only root can change the owner
			owner = 1234
		}
		opened, err := os.Open("real/file")
		require.NoError(r.t, err)
		defer opened.Close()

		r.run(File{Template: `{{key "a"}}`, Path: "dir/link"}, File{Template: " ", Path: "dangling", Mode: 0o660, AllowEmpty: true})
		r.has("real/file", "1", 0)
		r.has("real/new", " ", 0)

		for path, mode := range map[string]fs.FileMode{"real/file": 0o604, "real/new": 0o660} {
			info, err := os.Stat(path)
			require.NoError(r.t, err)
			require.Equal(r.t, mode, info.Mode())
		}
		var stat syscall.Stat_t
		require.NoError(r.t, syscall.Stat("real/file", &stat))
		require.EqualValues(r.t, owner, stat.Uid)
		info, err := opened.Stat()
		require.NoError(r.t, err)
		require.EqualValues(r.t, len("old"), info.Size(), "a reader keeps the whole old file")
	})
}

func TestPathsThatCannotBeWritten(t *testing.T) {
	withRig(t, func(r *rig) {
		require.NoError(r.t, errors.Join(os.Mkdir("dir", 0o700), os.Symlink("loop", "loop"), os.Symlink("out", "link")))
		for path, want := range map[string]string{
			"dir": "not a regular file", "gone/out": "find the directory", "loop": "too many", "link": "two templates", "0.tmpl": "would be overwritten",
		} {
			require.ErrorContains(r.t, r.renderer(File{Template: "a", Path: "out"}, File{Template: "a", Path: path}).CheckPaths(), want)
		}
	})
}

func TestACommandThatHangsIsKilled(t *testing.T) {
	t.Parallel()
	require.ErrorContains(t, Check(t.Context(), "sleep 600 & wait", "", nil, 50*time.Millisecond), "the check was killed after 50ms")
	err := Check(t.Context(), "seq 100000; exit 1", "", nil, time.Minute)
	require.ErrorContains(t, err, "99999 | 100000")
	require.Less(t, len(err.Error()), 2*checkOutputMax)
}

func TestReloadSignalGoesOnlyToTheProcessInThePIDFile(t *testing.T) {
	t.Parallel()
	program := exec.CommandContext(t.Context(), "sleep", "600")
	require.NoError(t, program.Start())
	signal, err := ParseSignal("term")
	require.NoError(t, err)
	reload := Reload{Signal: signal, PIDFile: t.TempDir() + "/pid"}
	require.NoError(t, os.WriteFile(reload.PIDFile, fmt.Appendln(nil, program.Process.Pid), 0o600))
	require.NoError(t, reload.run(t.Context(), nil, time.Minute))
	require.ErrorContains(t, program.Wait(), "terminated")
	for _, text := range []string{"0", "-1", "4294967295", "nginx", ""} {
		require.NoError(t, os.WriteFile(reload.PIDFile, []byte(text), 0o600))
		_, err := readPID(reload.PIDFile)
		require.Error(t, err, text)
	}
}
