package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"time"
)

const (
	// profileLoad is how long a side is under load for its profiles, and
	// profileSeconds the part of it that the server's covers.
	profileLoad    = 6 * time.Second
	profileSeconds = 5
)

// profile writes CPU profiles of a server and of this process, its client,
// under a load that is not measured.
func (b *bench) profile(ctx context.Context, s *side, w workload, callers []*caller) error {
	return b.profileUnder(ctx, s, func(process string) string { return profileName(w, len(callers), s, process) }, func() error {
		_, _, err := runLoad(ctx, w, callers, profileLoad)
		return err
	})
}

func (b *bench) profileUnder(ctx context.Context, s *side, name func(process string) string, load func() error) (err error) {
	if err := os.MkdirAll(b.opts.profileDir, 0o755); err != nil {
		return err
	}
	path := func(process string) string {
		return filepath.Join(b.opts.profileDir, name(process))
	}
	file, err := os.Create(path("client"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	fetched := make(chan error, 1)
	go func() { fetched <- fetchProfile(ctx, s, path("server")) }()
	if err := pprof.StartCPUProfile(file); err != nil {
		return errors.Join(err, <-fetched)
	}
	err = load()
	pprof.StopCPUProfile()
	return errors.Join(err, <-fetched)
}

func profileName(w workload, callers int, s *side, process string) string {
	return fmt.Sprintf("%s-%d-%s-%s.pprof", w.name, callers, s.name, process)
}

func fetchProfile(ctx context.Context, s *side, path string) error {
	url, err := s.profileURL()
	if err != nil {
		return err
	}
	return download(ctx, fmt.Sprintf("%s?seconds=%d", url, profileSeconds), path)
}

// diagnose writes a node's CPU profile, allocation profile and execution trace during an unmeasured load, if -profile
// is set.
func (b *bench) diagnose(ctx context.Context, name, opsURL string, load func() error) error {
	if b.opts.profileDir == "" {
		return nil
	}
	if err := os.MkdirAll(b.opts.profileDir, 0o755); err != nil {
		return err
	}
	files := map[string]string{"profile": "-cpu.pprof", "allocs": "-allocs.pprof", "trace": ".trace"}
	fetched := make(chan error, len(files))
	for kind, suffix := range files {
		go func() {
			fetched <- download(ctx, fmt.Sprintf("%s/debug/pprof/%s?seconds=%d", opsURL, kind, profileSeconds), filepath.Join(b.opts.profileDir, name+suffix))
		}()
	}
	err := load()
	for range files {
		err = errors.Join(err, <-fetched)
	}
	return err
}

// fetchHeap writes a profile of what a node holds in memory.
func fetchHeap(ctx context.Context, info devInfo, dir, name string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return download(ctx, info.OpsURL+"/debug/pprof/heap", filepath.Join(dir, name))
}

// liveHeap returns the size of a node's heap after a garbage collection.
func liveHeap(ctx context.Context, opsURL string) (bytes int64, err error) {
	err = fetch(ctx, opsURL+"/debug/pprof/heap?gc=1&debug=1", func(response *http.Response) error {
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
	return fetch(ctx, url, func(response *http.Response) error {
		_, err := io.Copy(file, response.Body)
		return err
	})
}
