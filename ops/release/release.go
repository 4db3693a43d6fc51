package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"
)

// A stamp says which release it is.
type stamp struct {
	version, commit string
	// time is that of the commit.
	time time.Time
}

func (s stamp) npmName() string { return "flotilla-client-" + s.version + ".tgz" }

func (s stamp) goSDKName() string { return "flotilla-go-sdk-" + s.version + ".tar.gz" }

// A build is the programs for one platform.
type build struct {
	platform
	programs []file
	// infos are what the programs say of themselves, in their order.
	infos    []*debug.BuildInfo
	licenses []byte
	// provider is the contents of the Terraform provider's archive.
	provider []file
}

// A release is all that has been built, and is to be packed.
type release struct {
	stamp
	builds []build
	// tree is the commit's files, and manual what ops/generate/manpages has written.
	tree, manual fs.FS
	// goSDK is the module that ops/gosdk has written.
	goSDK fs.FS
	// npm is the tar file of the npm package.
	npm []byte
}

const sumsName = "SHA256SUMS"

// write packs the release into a directory, in place of one that is there. The checksums come last.
func (r *release) write(dir string, tell func(step string)) error {
	if err := clearOut(dir); err != nil {
		return err
	}
	packers := map[string]func() ([]byte, error){
		r.npmName():                      func() ([]byte, error) { return compress(r.npm) },
		r.goSDKName():                    r.goSDKArchive,
		r.wheelName():                    r.wheel,
		"flotilla-" + r.version + ".tgz": r.chart,
		"compose.yaml":                   func() ([]byte, error) { return fs.ReadFile(r.tree, "ops/deploy/compose.yaml") },
	}
	for _, b := range r.builds {
		name := r.nameOf(b)
		packers[name+".tar.gz"] = func() ([]byte, error) { return r.archive(b) }
		packers[name+".cdx.json"] = func() ([]byte, error) { return r.sbom(b) }
		packers[r.providerArchiveName(b.platform)] = func() ([]byte, error) { return r.zip(b.provider) }
		if b.os == "linux" {
			packers[name+".image.tar"] = func() ([]byte, error) { return r.image(b) }
			packers["flotilla_"+r.version+"_"+b.arch+".deb"] = func() ([]byte, error) { return r.deb(b) }
		}
	}
	var sums strings.Builder
	for _, name := range slices.Sorted(maps.Keys(packers)) {
		data, err := packers[name]()
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), data, modeText)
		}
		if err != nil {
			return fmt.Errorf("build %s: %w", name, err)
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(data), name)
		tell(fmt.Sprintf("%s, %.1f MB", name, float64(len(data))/1e6))
	}
	tell("the release of " + r.commit + " is in " + dir)
	return os.WriteFile(filepath.Join(dir, sumsName), []byte(sums.String()), modeText)
}

func (r *release) nameOf(b build) string { return "flotilla_" + r.version + "_" + b.os + "_" + b.arch }

// clearOut makes a directory, and removes the files of the release that is in it: the checksums would not cover them.
func clearOut(dir string) error {
	sums, err := os.ReadFile(filepath.Join(dir, sumsName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for line := range strings.Lines(string(sums) + "  " + sumsName) {
		_, name, _ := strings.Cut(strings.TrimRight(line, "\n"), "  ")
		if name == "" {
			continue
		}
		if err := os.Remove(filepath.Join(dir, filepath.Base(name))); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return os.MkdirAll(dir, modeProgram)
}

// documents are what each form of the release has to read.
func (r *release) documents(b build, dir string) ([]file, error) {
	files, err := gather(r.tree, dir, map[string]string{
		"README.md": "README.md", "CHANGELOG.md": "CHANGELOG.md", "SECURITY.md": "SECURITY.md", "LICENSE": "LICENSE", "docs": "docs", "ops/deploy/monitoring": "monitoring",
	})
	return append(files, file{dir + "/THIRD-PARTY-LICENSES", modeText, b.licenses}), err
}

// archive has the programs side by side in one directory, with their manual.
func (r *release) archive(b build) ([]byte, error) {
	dir := r.nameOf(b)
	documents, err := r.documents(b, dir)
	if err != nil {
		return nil, err
	}
	manual, err := readFiles(r.manual, ".", dir, modeText)
	if err != nil {
		return nil, err
	}
	return r.tarGz(slices.Concat(moved(b.programs, dir), documents, manual))
}

// goSDKArchive has no version in its directory name, so that an upgrade does not change an application's replace directive.
func (r *release) goSDKArchive() ([]byte, error) {
	files, err := readFiles(r.goSDK, ".", "flotilla", modeText)
	if err != nil {
		return nil, err
	}
	return r.tarGz(files)
}

// chart is what `helm package` would make, without the time at which it ran.
func (r *release) chart() ([]byte, error) {
	files, err := readFiles(r.tree, "ops/deploy/helm/flotilla", "flotilla", modeText)
	if err != nil {
		return nil, err
	}
	return r.tarGz(files)
}
