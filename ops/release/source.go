package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const module = "github.com/flotillakv/flotilla"

// A platform is what a program is built for.
type platform struct{ os, arch string }

func (p platform) String() string { return p.os + "/" + p.arch }

func parsePlatforms(names []string) (platforms []platform, err error) {
	for _, name := range names {
		var p platform
		p.os, p.arch, _ = strings.Cut(strings.TrimSpace(name), "/")
		if p.os != "linux" && p.os != "darwin" || p.arch != "amd64" && p.arch != "arm64" {
			return nil, fmt.Errorf("%q is not a release platform: expected linux or darwin, followed by /amd64 or /arm64", name)
		}
		platforms = append(platforms, p)
	}
	return platforms, nil
}

// source is a copy of a commit.
type source struct {
	stamp
	// root has the commit's files, and work what is made of them.
	root, work string
}

var versionLine = regexp.MustCompile(`(?m)^const Number = "(\d+\.\d+\.\d+)"$`)

// checkOut copies the commit that is checked out where this program runs.
func checkOut(ctx context.Context, work string, tell func(string)) (*source, error) {
	s := &source{root: filepath.Join(work, "source"), work: work}
	top, err := output(ctx, "", nil, "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return nil, fmt.Errorf("a release must be built in a Git clone: %w", err)
	}
	if changed, err := output(ctx, top, nil, "git", "status", "--porcelain"); err != nil || changed != "" {
		tell("uncommitted changes are not included")
	}
	head, err := output(ctx, top, nil, "git", "log", "-1", "--no-show-signature", "--format=%H %ct")
	if err != nil {
		return nil, err
	}
	var seconds int64
	if _, err := fmt.Sscan(head, &s.commit, &seconds); err != nil {
		return nil, fmt.Errorf("parse the git output %q: %w", head, err)
	}
	s.time = time.Unix(seconds, 0).UTC()
	archive := filepath.Join(work, "source.tar")
	if _, err := output(ctx, top, nil, "git", "-c", "core.autocrlf=false", "archive", "--prefix=source/", "--output="+archive, s.commit); err != nil {
		return nil, err
	}
	if _, err := output(ctx, work, nil, "tar", "-xf", archive); err != nil {
		return nil, err
	}
	s.version, err = versionOf(os.DirFS(s.root))
	return s, err
}

// versionOf is the version that a tree is released as.
func versionOf(tree fs.FS) (string, error) {
	text, err := fs.ReadFile(tree, "ops/version/version.go")
	if err != nil {
		return "", err
	}
	found := versionLine.FindSubmatch(text)
	if found == nil {
		return "", errors.New("ops/version has no Number such as 1.2.3")
	}
	return string(found[1]), nil
}

// goEnv overrides all that changes what Go builds. An empty value would leave what `go env -w` has set. The tag leaves out gRPC's
// debugging pages, which no port serves: their templates would have the linker keep every exported method.
func goEnv(more ...string) []string {
	return append([]string{"CGO_ENABLED=0", "GOFLAGS=-trimpath -buildvcs=false -tags=grpcnotrace", "GOWORK=off", "GOAMD64=v1", "GOARM64=v8.0", "GOEXPERIMENT=,", "GOFIPS140=off"}, more...)
}

func (s *source) linkFlags() string {
	return "-ldflags=-s -w -buildid= " + denseFunctions + " -X " + module + "/ops/version.released=" + s.commit
}

// compile builds the packages that match a pattern. out is a file, or a directory that ends with a slash.
func (s *source) compile(ctx context.Context, env []string, pattern, out string) error {
	pgo, err := s.pgoFlag()
	if err != nil {
		return err
	}
	args := slices.Concat([]string{"build", pgo}, compilerFlags(), []string{s.linkFlags(), "-o", out, pattern})
	_, err = output(ctx, s.root, env, "go", args...)
	return err
}

// build builds the programs, and finds what they are made of.
func (s *source) build(ctx context.Context, p platform) (b build, err error) {
	b.platform = p
	dir, env := filepath.Join(s.work, p.os+"_"+p.arch), goEnv("GOOS="+p.os, "GOARCH="+p.arch)
	if err := s.compile(ctx, env, "./ops/cmd/...", dir+"/"); err != nil {
		return b, err
	}
	if b.programs, err = readFiles(os.DirFS(dir), ".", "", modeProgram); err != nil {
		return b, err
	}
	for _, program := range b.programs {
		info, err := buildinfo.Read(bytes.NewReader(program.data))
		if err != nil {
			return b, err
		}
		b.infos = append(b.infos, info)
	}
	if b.provider, err = s.provider(ctx, env); err != nil {
		return b, err
	}
	b.licenses, err = licenses(ctx, s.root, "./ops/cmd/...", env)
	return b, err
}

var licenseName = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice|patents)([.-](txt|md|mit|bsd|apache.*))?$`)

// licenses returns the licenses of the third-party code in a module's packages. Most require that binaries include them.
func licenses(ctx context.Context, root, packages string, env []string) ([]byte, error) {
	list, err := output(ctx, root, env, "go", "list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}} {{.Dir}}{{end}}{{end}}", packages)
	if err != nil {
		return nil, err
	}
	goRoot, err := output(ctx, root, env, "go", "env", "GOROOT")
	if err != nil {
		return nil, err
	}
	var all bytes.Buffer
	for _, line := range slices.Compact(slices.Sorted(strings.SplitSeq(list+"\nGo "+goRoot, "\n"))) {
		name, dir, ok := strings.Cut(line, " ")
		if !ok || name == module {
			continue
		}
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.IsDir() || !licenseName.MatchString(e.Name()) })
		if len(entries) == 0 {
			return nil, fmt.Errorf("%s has no license in %s", name, dir)
		}
		for _, entry := range entries {
			text, err := os.ReadFile(filepath.Join(dir, entry.Name()))
			if err != nil {
				return nil, err
			}
			fmt.Fprintf(&all, "==== %s: %s ====\n\n%s\n\n", name, entry.Name(), bytes.TrimSpace(text))
		}
	}
	return all.Bytes(), nil
}

// manual has the directories man and completion.
func (s *source) manual(ctx context.Context) (fs.FS, error) {
	dir := filepath.Join(s.work, "manual")
	_, err := output(ctx, s.root, goEnv("GOOS=", "GOARCH=", "TZ=UTC", "SOURCE_DATE_EPOCH="+strconv.FormatInt(s.time.Unix(), 10)), "go", "run", "./ops/generate/manpages", dir)
	return os.DirFS(dir), err
}

// goSDK generates the module that contains only the Go SDK.
func (s *source) goSDK(ctx context.Context) (fs.FS, error) {
	dir := filepath.Join(s.work, "go-sdk")
	_, err := output(ctx, s.root, goEnv("GOOS=", "GOARCH="), "go", "run", "./ops/gosdk", dir)
	return os.DirFS(dir), err
}

// npmPackage is the TypeScript SDK as a tar file. It is packed again, as the modes of its files depend on the umask, and
// how npm compresses on the version of Node.
func (s *source) npmPackage(ctx context.Context) ([]byte, error) {
	sdk := filepath.Join(s.root, "sdk", "ts")
	for _, args := range [][]string{{"ci", "--no-audit", "--no-fund"}, {"run", "build"}, {"pack", "--pack-destination", s.work}} {
		if _, err := output(ctx, sdk, nil, "npm", args...); err != nil {
			return nil, err
		}
	}
	packed, err := os.Open(filepath.Join(s.work, s.npmName()))
	if err != nil {
		return nil, fmt.Errorf("sdk/ts/package.json must have version %s: %w", s.version, err)
	}
	defer packed.Close()
	unpacked, err := gzip.NewReader(packed)
	if err != nil {
		return nil, err
	}
	var files []file
	for archive := tar.NewReader(unpacked); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return s.tar(files)
		}
		if err != nil {
			return nil, err
		}
		data, err := io.ReadAll(archive)
		if err != nil {
			return nil, err
		}
		files = append(files, file{header.Name, modeText, data})
	}
}

// output runs a program with further variables, and returns what it has printed.
func output(ctx context.Context, dir string, env []string, program string, args ...string) (string, error) {
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...) //nolint:gosec // the tools of a build
	cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), env...), &said
	printed, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s%s", program, strings.Join(args, " "), err, printed, &said)
	}
	return strings.TrimSpace(string(printed)), nil
}
