// Command release builds all release artifacts from the checked-out commit:
//
//	release [-platforms linux/amd64,...] [-binary-only] DIR
//
// Builds are reproducible. They take the sources from Git rather than the working tree, disable cgo, override
// environment variables that affect the code, and use the commit time for all files. The only other input is
// the Go version, which `make release` pins.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"time"
)

func main() {
	platforms := flag.String("platforms", "linux/amd64,linux/arm64,darwin/amd64,darwin/arm64", "comma-separated target platforms")
	binaryOnly := flag.Bool("binary-only", false, "build only DIR/flotilla, for this machine, for example to benchmark it")
	flag.Parse()
	if flag.NArg() != 1 {
		fmt.Fprintln(os.Stderr, "usage: release [-platforms linux/amd64,...] [-binary-only] DIR")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt) //nolint:forbidigo // main makes the first one
	begun := time.Now()
	err := run(ctx, strings.Split(*platforms, ","), *binaryOnly, flag.Arg(0), func(step string) {
		fmt.Fprintf(os.Stderr, "%6s  %s\n", time.Since(begun).Round(time.Second), step)
	})
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, names []string, binaryOnly bool, dir string, tell func(step string)) error {
	platforms, err := parsePlatforms(names)
	if err != nil {
		return err
	}
	work, err := os.MkdirTemp("", "flotilla-release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	s, err := checkOut(ctx, work, tell)
	if err != nil {
		return err
	}
	if binaryOnly {
		if dir, err = filepath.Abs(dir); err != nil {
			return err
		}
		tell("building flotilla, which takes a few minutes the first time")
		return s.compile(ctx, goEnv("GOOS=", "GOARCH="), "./ops/cmd/flotilla", dir+"/")
	}
	r := &release{stamp: s.stamp}
	for _, p := range platforms {
		tell("building for " + p.String() + ", which takes a few minutes the first time")
		built, err := s.build(ctx, p)
		if err != nil {
			return err
		}
		r.builds = append(r.builds, built)
	}
	tell("writing the man pages")
	if r.manual, err = s.manual(ctx); err != nil {
		return err
	}
	if r.goSDK, err = s.goSDK(ctx); err != nil {
		return err
	}
	tell("building the npm package")
	if r.npm, err = s.npmPackage(ctx); err != nil {
		return err
	}
	r.tree = os.DirFS(s.root)
	return r.write(dir, tell)
}
