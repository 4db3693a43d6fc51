package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/validate"
	"github.com/stretchr/testify/require"
)

// treeRoot is the root of the repository.
const treeRoot = "../.."

// standIn returns a release of this tree with small placeholders for all build outputs.
func standIn() *release {
	info := &debug.BuildInfo{GoVersion: "go1.26.0", Deps: []*debug.Module{{Path: "example.com/library", Version: "v2.0.0+incompatible", Sum: "h1:sum"}}}
	manual := fstest.MapFS{}
	for _, name := range []string{"man/flotilla.1", "completion/flotilla.bash", "completion/flotilla.zsh", "completion/flotilla.fish"} {
		manual[name] = &fstest.MapFile{Data: []byte(name)}
	}
	r := &release{
		version: "1.2.3", commit: "0123456789abcdef", time: time.Unix(1_700_000_000, 0).UTC(),
		tree: os.DirFS(treeRoot), manual: manual, npm: []byte("npm"),
		goSDK: fstest.MapFS{"go.mod": {Data: []byte("module")}},
	}
	for _, p := range []platform{{"linux", "arm64"}, {"darwin", "amd64"}} {
		r.builds = append(r.builds, build{
			platform: p, infos: []*debug.BuildInfo{info, info}, licenses: []byte("terms"),
			programs: []file{{"flotilla", modeProgram, []byte("for " + p.String())}, {"flotilla-buckets", modeProgram, []byte("buckets")}},
		})
	}
	return r
}

func written(t *testing.T, r *release) (dir string) {
	t.Helper()
	dir = t.TempDir()
	require.NoError(t, r.write(dir, func(string) {}))
	return dir
}

func read(t *testing.T, path ...string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	require.NoError(t, err)
	return data
}

type entry struct {
	*tar.Header
	data []byte
}

func entriesOf(t *testing.T, archive io.Reader) map[string]entry {
	t.Helper()
	entries := make(map[string]entry)
	for r := tar.NewReader(archive); ; {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return entries
		}
		require.NoError(t, err)
		data, err := io.ReadAll(r)
		require.NoError(t, err)
		entries[strings.TrimSuffix(header.Name, "/")] = entry{header, data}
	}
}

func TestChecksumsAreCompleteAndReproducible(t *testing.T) {
	t.Parallel()
	r := standIn()
	r.version = "1.2.2"
	dir := written(t, r)
	require.NoError(t, standIn().write(dir, func(string) {}), "a release replaces the previous release in the directory")
	files, err := os.ReadDir(dir)
	require.NoError(t, err)
	var names []string
	var sums strings.Builder
	for _, f := range files {
		if names = append(names, f.Name()); f.Name() != sumsName {
			fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(read(t, dir, f.Name())), f.Name())
		}
	}
	require.Equal(t, []string{
		sumsName, "compose.yaml", "flotilla-1.2.3.tgz", "flotilla-client-1.2.3.tgz", "flotilla-go-sdk-1.2.3.tar.gz", "flotilla_1.2.3_arm64.deb",
		"flotilla_1.2.3_darwin_amd64.cdx.json", "flotilla_1.2.3_darwin_amd64.tar.gz",
		"flotilla_1.2.3_linux_arm64.cdx.json", "flotilla_1.2.3_linux_arm64.image.tar", "flotilla_1.2.3_linux_arm64.tar.gz",
		"flotilla_client-1.2.3-py3-none-any.whl",
		"terraform-provider-flotilla_1.2.3_darwin_amd64.zip", "terraform-provider-flotilla_1.2.3_linux_arm64.zip",
	}, names)
	require.Equal(t, sums.String(), string(read(t, dir, sumsName)))

	<-time.After(time.Second) // archive timestamps are in seconds, so this exposes any use of the current time
	require.Equal(t, sums.String(), string(read(t, written(t, standIn()), sumsName)))
}

func TestArchiveContainsTheBinariesAndDocumentation(t *testing.T) {
	t.Parallel()
	r := standIn()
	packed, err := r.archive(r.builds[1])
	require.NoError(t, err)
	archive, err := gzip.NewReader(bytes.NewReader(packed))
	require.NoError(t, err)
	entries := entriesOf(t, archive)
	const dir = "flotilla_1.2.3_darwin_amd64/"
	require.Equal(t, "for darwin/amd64", string(entries[dir+"flotilla"].data))
	for _, name := range []string{"flotilla", "flotilla-buckets"} {
		require.EqualValues(t, 0o755, entries[dir+name].Mode)
	}
	for _, name := range []string{"LICENSE", "THIRD-PARTY-LICENSES", "docs/start/install.md", "man/flotilla.1", "completion/flotilla.zsh", "monitoring/alerts.yaml"} {
		require.NotEmpty(t, entries[dir+name].data, name)
	}
}

// The archive must contain the generated Go module unchanged, because tests/gosdk tests the generated module and not the archive.
func TestGoSDKArchiveUnpacksToTheGeneratedModule(t *testing.T) {
	t.Parallel()
	module, err := (&source{root: treeRoot, work: t.TempDir()}).goSDK(t.Context())
	require.NoError(t, err)
	r := standIn()
	r.goSDK = module
	packed, err := r.goSDKArchive()
	require.NoError(t, err)
	archive, err := gzip.NewReader(bytes.NewReader(packed))
	require.NoError(t, err)

	entries := entriesOf(t, archive)
	require.Contains(t, entries, "flotilla/sdk/go/client.go")
	require.NoError(t, fs.WalkDir(module, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		generated, err := fs.ReadFile(module, name)
		require.Equal(t, string(generated), string(entries["flotilla/"+name].data), name)
		return err
	}))
}

func TestWheelHasTheSDKAndItsRequirements(t *testing.T) {
	t.Parallel()
	packed, err := standIn().wheel()
	require.NoError(t, err)
	wheel, err := zip.NewReader(bytes.NewReader(packed), int64(len(packed)))
	require.NoError(t, err)
	metadata, err := fs.ReadFile(wheel, "flotilla_client-1.2.3.dist-info/METADATA")
	require.NoError(t, err)
	require.Contains(t, string(metadata), "\nName: flotilla-client\nVersion: 1.2.3\n")
	require.Contains(t, string(metadata), "\nRequires-Dist: httpx")
	record, err := fs.ReadFile(wheel, "flotilla_client-1.2.3.dist-info/RECORD")
	require.NoError(t, err)
	require.Contains(t, string(record), "flotilla/py.typed,sha256=")
	require.Len(t, wheel.File, bytes.Count(record, []byte("\n")))
}

func TestImageHasNoShellAndIsNotRoot(t *testing.T) {
	t.Parallel()
	image, err := tarball.ImageFromPath(filepath.Join(written(t, standIn()), "flotilla_1.2.3_linux_arm64.image.tar"), nil)
	require.NoError(t, err)
	require.NoError(t, validate.Image(image))
	config, err := image.ConfigFile()
	require.NoError(t, err)
	require.Equal(t, []string{"linux", "arm64", "65532:65532"}, []string{config.OS, config.Architecture, config.Config.User})
	entries := entriesOf(t, mutate.Extract(image))
	require.Equal(t, 65532, entries["var/lib/flotilla"].Uid)
	require.True(t, x509.NewCertPool().AppendCertsFromPEM(entries["etc/ssl/certs/ca-certificates.crt"].data))
	maps.DeleteFunc(entries, func(_ string, e entry) bool { return e.Typeflag == tar.TypeDir || e.Mode&0o111 == 0 })
	require.Equal(t, []string{"usr/bin/flotilla", "usr/bin/flotilla-buckets"}, slices.Sorted(maps.Keys(entries)))
}

func TestSBOMListsEachModuleOnce(t *testing.T) {
	t.Parallel()
	r := standIn()
	text, err := r.sbom(r.builds[0])
	require.NoError(t, err)
	var bom cdx.BOM
	require.NoError(t, cdx.NewBOMDecoder(bytes.NewReader(text), cdx.BOMFileFormatJSON).Decode(&bom))
	var refs []string
	for _, c := range *bom.Components {
		refs = append(refs, c.BOMRef)
	}
	require.Equal(t, []string{"flotilla", "flotilla-buckets", "pkg:golang/example.com/library@v2.0.0%2Bincompatible", "pkg:golang/stdlib@1.26.0"}, refs[:4])
	require.Regexp(t, `^pkg:npm/%40bufbuild/protobuf@[\d.]+ .* pkg:npm/preact@[\d.]+`, strings.Join(refs[4:], " "))
	require.Equal(t, fmt.Sprintf("%x", sha256.Sum256([]byte("for linux/arm64"))), (*(*bom.Components)[0].Hashes)[0].Value)
}

func TestPackagesAndDocsHaveTheSameVersion(t *testing.T) {
	t.Parallel()
	tree := os.DirFS(treeRoot)
	version, err := versionOf(tree)
	require.NoError(t, err)
	for name, lines := range map[string][]string{
		"CHANGELOG.md":                        {version},
		"docs/operate/upgrades.md":            {"\n| " + version + " "},
		"docs/use/sdks.md":                    {"flotilla-client-" + version + ".tgz", "flotilla-go-sdk-" + version + ".tar.gz"},
		"docs/start/install.md":               {"flotilla_" + version + "_"},
		"package.json":                        {`"version": "` + version + `"`},
		"sdk/ts/package.json":                 {`"version": "` + version + `"`},
		"sdk/python/pyproject.toml":           {"\nversion = " + version + "\n"},
		"sdk/python/src/flotilla/__init__.py": {"\n__version__ = " + version + "\n"},
		"ops/deploy/compose.yaml":             {repository + ":" + version},
		"ops/deploy/helm/flotilla/Chart.yaml": {"\nversion: " + version + "\n", "\nappVersion: " + version + "\n"},
	} {
		text, err := fs.ReadFile(tree, name)
		require.NoError(t, err)
		for _, line := range lines {
			require.True(t, bytes.Contains(bytes.ReplaceAll(text, []byte(`"`), nil), []byte(strings.ReplaceAll(line, `"`, ""))), "%s lacks %q", name, line)
		}
	}
}

func TestVersionDiffersFromEarlierReleases(t *testing.T) {
	t.Parallel()
	version, err := versionOf(os.DirFS(treeRoot))
	require.NoError(t, err)
	makefile, err := os.ReadFile(treeRoot + "/Makefile")
	require.NoError(t, err)
	page, err := os.ReadFile(treeRoot + "/docs/operate/upgrades.md")
	require.NoError(t, err)
	for commit := range bytes.FieldsSeq(regexp.MustCompile(`(?m)^RELEASED :=(.*)`).FindSubmatch(makefile)[1]) {
		row := regexp.MustCompile(`(?m)^\| (.+) \| .` + string(commit)).FindSubmatch(page)
		require.NotNil(t, row, "add %s to the table of versions in upgrades.md", commit)
		require.NotEqual(t, version, string(row[1]), "raise Number in ops/version")
	}
}

func TestUnsupportedPlatformsAreRejected(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"", "linux", "windows/amd64", "linux/386"} {
		_, err := parsePlatforms([]string{"linux/amd64", name})
		require.ErrorContains(t, err, "expected linux or darwin")
	}
}
