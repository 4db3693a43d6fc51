package main

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
)

// The wheel is packed here because the output of setuptools depends on its own version and on the umask, and a release
// must have the same bytes on every machine. The SDK is pure Python, so there is nothing to build.

const pythonSDK = "sdk/python"

func (s stamp) wheelName() string { return "flotilla_client-" + s.version + "-py3-none-any.whl" }

// wheel packs the Python SDK in the binary distribution format of PEP 427.
func (r *release) wheel() ([]byte, error) {
	files, err := readFiles(r.tree, pythonSDK+"/src/flotilla", "flotilla", modeText)
	if err != nil {
		return nil, err
	}
	files = slices.DeleteFunc(files, func(f file) bool { return path.Ext(f.path) == ".pyc" })
	metadata, err := r.wheelMetadata()
	if err != nil {
		return nil, err
	}
	license, err := fs.ReadFile(r.tree, pythonSDK+"/LICENSE")
	if err != nil {
		return nil, err
	}
	info := "flotilla_client-" + r.version + ".dist-info/"
	files = append(files,
		file{info + "LICENSE", modeText, license},
		file{info + "METADATA", modeText, metadata},
		file{info + "WHEEL", modeText, []byte("Wheel-Version: 1.0\nGenerator: flotilla-release\nRoot-Is-Purelib: true\nTag: py3-none-any\n")},
	)
	var record []byte
	for _, f := range files {
		sum := sha256.Sum256(f.data)
		record = fmt.Appendf(record, "%s,sha256=%s,%d\n", f.path, base64.RawURLEncoding.EncodeToString(sum[:]), len(f.data))
	}
	return r.zip(append(files, file{info + "RECORD", modeText, append(record, info+"RECORD,,\n"...)}))
}

// wheelMetadata translates the [project] table of pyproject.toml. It rejects fields that it would drop.
func (r *release) wheelMetadata() ([]byte, error) {
	var pyproject struct {
		Project struct {
			Name, Version, Description, Readme string
			RequiresPython                     string `toml:"requires-python"`
			Dependencies, Classifiers          []string
		}
	}
	decoded, err := toml.DecodeFS(r.tree, pythonSDK+"/pyproject.toml", &pyproject)
	if err != nil {
		return nil, err
	}
	for _, key := range decoded.Undecoded() {
		if key[0] == "project" {
			return nil, fmt.Errorf("pyproject.toml has %s, which wheelMetadata does not translate", key)
		}
	}
	p := pyproject.Project
	readme, err := fs.ReadFile(r.tree, path.Join(pythonSDK, p.Readme))
	if err != nil {
		return nil, err
	}
	lines := []string{
		"Metadata-Version: 2.1", "Name: " + p.Name, "Version: " + r.version, "Summary: " + p.Description,
		"Requires-Python: " + p.RequiresPython, "Description-Content-Type: text/markdown",
	}
	for _, classifier := range p.Classifiers {
		lines = append(lines, "Classifier: "+classifier)
	}
	for _, dependency := range p.Dependencies {
		lines = append(lines, "Requires-Dist: "+dependency)
	}
	return []byte(strings.Join(lines, "\n") + "\n\n" + string(readme)), nil
}
