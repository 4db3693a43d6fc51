package harness

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strconv"
	"strings"
	"time"
)

const (
	// ProfileLoad is the length of the profiling load, and profileSeconds is the length of the server's profile within it.
	ProfileLoad    = 6 * time.Second
	profileSeconds = 5
)

// Profile runs an extra, unmeasured load, and writes CPU profiles of the server and of this client process.
func (b *Bench) Profile(ctx context.Context, s *Side, w Workload, callers []*Caller) error {
	return b.ProfileUnder(ctx, s, func(process string) string { return profileName(w, len(callers), s, process) }, func() error {
		_, _, err := runLoad(ctx, w, callers, ProfileLoad)
		return err
	})
}

// ProfileUnder records CPU profiles while load runs.
func (b *Bench) ProfileUnder(ctx context.Context, s *Side, name func(process string) string, load func() error) (err error) {
	if err := os.MkdirAll(b.Opts.ProfileDir, 0o755); err != nil {
		return err
	}
	path := func(process string) string {
		return filepath.Join(b.Opts.ProfileDir, name(process))
	}
	file, err := os.Create(path("client"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	fetched := make(chan error, 1)
	go func() { fetched <- FetchProfile(ctx, s, path("server")) }()
	if err := pprof.StartCPUProfile(file); err != nil {
		return errors.Join(err, <-fetched)
	}
	err = load()
	pprof.StopCPUProfile()
	return errors.Join(err, <-fetched)
}

func profileName(w Workload, callers int, s *Side, process string) string {
	return fmt.Sprintf("%s-%d-%s-%s.pprof", w.Name, callers, s.Name, process)
}

// FetchProfile writes a CPU profile of the server to path.
func FetchProfile(ctx context.Context, s *Side, path string) error {
	url, err := s.ProfileURL()
	if err != nil {
		return err
	}
	return download(ctx, fmt.Sprintf("%s?seconds=%d", url, profileSeconds), path)
}

// Diagnose writes a node's CPU profile, allocation profile and execution trace during an unmeasured load, if -profile
// is set.
func (b *Bench) Diagnose(ctx context.Context, name, opsURL string, load func() error) error {
	if b.Opts.ProfileDir == "" {
		return nil
	}
	if err := os.MkdirAll(b.Opts.ProfileDir, 0o755); err != nil {
		return err
	}
	files := map[string]string{"profile": "-cpu.pprof", "allocs": "-allocs.pprof", "trace": ".trace"}
	fetched := make(chan error, len(files))
	for kind, suffix := range files {
		go func() {
			fetched <- download(ctx, fmt.Sprintf("%s/debug/pprof/%s?seconds=%d", opsURL, kind, profileSeconds), filepath.Join(b.Opts.ProfileDir, name+suffix))
		}()
	}
	err := load()
	for range files {
		err = errors.Join(err, <-fetched)
	}
	return err
}

// FetchHeap saves a node's heap profile.
func FetchHeap(ctx context.Context, info DevInfo, dir, name string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return download(ctx, info.OpsURL+"/debug/pprof/heap", filepath.Join(dir, name))
}

// LiveHeap returns the size of a node's heap after a garbage collection.
func LiveHeap(ctx context.Context, opsURL string) (bytes int64, err error) {
	err = Fetch(ctx, opsURL+"/debug/pprof/heap?gc=1&debug=1", func(response *http.Response) error {
		profile, err := io.ReadAll(response.Body)
		if err == nil {
			_, rest, _ := strings.Cut(string(profile), "# HeapAlloc = ")
			_, err = fmt.Sscan(rest, &bytes)
		}
		return err
	})
	return bytes, err
}

func download(ctx context.Context, url, path string) (err error) {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	return Fetch(ctx, url, func(response *http.Response) error {
		_, err := io.Copy(file, response.Body)
		return err
	})
}

// CountGoroutines asks the operator port how many goroutines the node has.
func CountGoroutines(ctx context.Context, opsURL string) (count int, err error) {
	err = Fetch(ctx, opsURL+"/debug/pprof/goroutine?debug=1", func(response *http.Response) error {
		line, err := bufio.NewReader(response.Body).ReadString('\n')
		if err != nil {
			return err
		}
		number, ok := strings.CutPrefix(strings.TrimSpace(line), "goroutine profile: total ")
		if !ok {
			return fmt.Errorf("unexpected goroutine profile %q", line)
		}
		count, err = strconv.Atoi(number)
		return err
	})
	return count, err
}

// Fetch sends a GET request and passes the response to read.
func Fetch(ctx context.Context, url string, read func(*http.Response) error) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(url + ": " + response.Status)
	}
	return read(response)
}
