package main

import (
	"bytes"
	"compress/gzip"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
)

const (
	description = "multi-tenant key-value coordination platform"
	homepage    = "https://" + module
)

// deb is the package for Debian and what is made from it.
func (r *release) deb(b build) ([]byte, error) {
	contents, err := r.debFiles(b)
	if err != nil {
		return nil, err
	}
	scripts, err := readFiles(r.tree, "ops/deploy/debian", "scripts", modeProgram)
	if err != nil {
		return nil, err
	}
	stage, err := os.MkdirTemp("", "flotilla-deb-") // nfpm reads from a disk
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(stage)
	for _, f := range slices.Concat(contents, scripts) {
		at := filepath.Join(stage, f.path)
		if err := os.MkdirAll(filepath.Dir(at), modeProgram); err != nil {
			return nil, err
		}
		if err := os.WriteFile(at, f.data, f.mode); err != nil {
			return nil, err
		}
	}
	script := func(name string) string { return filepath.Join(stage, "scripts", name) }
	info := &nfpm.Info{
		Name: "flotilla", Version: r.version, Arch: b.arch, Platform: b.os, MTime: r.time,
		Section: "database", Homepage: homepage, License: "Apache-2.0",
		Maintainer: "The Flotilla authors <flotillakv@users.noreply.github.com>",
		Description: description + `
Flotilla provides each tenant with an etcd-compatible store: keys, watches,
leases, locks, elections, queues, services and configuration. This package
contains the server, its systemd unit and the CLI.`,
		Depends: []string{"passwd", "init-system-helpers"}, Recommends: []string{"ca-certificates"},
		Scripts: nfpm.Scripts{PreInstall: script("preinst"), PostInstall: script("postinst"), PreRemove: script("prerm"), PostRemove: script("postrm")},
	}
	for _, f := range contents {
		content := &files.Content{Source: filepath.Join(stage, f.path), Destination: f.path, FileInfo: &files.ContentFileInfo{Mode: f.mode, MTime: r.time}}
		if strings.HasPrefix(f.path, "/etc/") {
			content.Type = files.TypeConfig
		}
		info.Contents = append(info.Contents, content)
	}
	var packed bytes.Buffer
	err = deb.Default.Package(nfpm.WithDefaults(info), &packed)
	return packed.Bytes(), err
}

func (r *release) debFiles(b build) ([]file, error) {
	const docs = "/usr/share/doc/flotilla"
	documents, err := r.documents(b, docs)
	if err != nil {
		return nil, err
	}
	for i, f := range documents {
		if f.path == docs+"/LICENSE" {
			documents[i].path = docs + "/copyright"
		}
	}
	system, err := gather(r.tree, "/", map[string]string{
		"ops/deploy/debian/flotilla.service": "lib/systemd/system/flotilla.service",
		"ops/deploy/debian/flotilla.yaml":    "etc/flotilla/flotilla.yaml",
	})
	if err != nil {
		return nil, err
	}
	manual, err := gather(r.manual, "/usr/share", map[string]string{
		"man":                      "man/man1",
		"completion/flotilla.bash": "bash-completion/completions/flotilla",
		"completion/flotilla.zsh":  "zsh/vendor-completions/_flotilla",
		"completion/flotilla.fish": "fish/vendor_completions.d/flotilla.fish",
	})
	for i, f := range manual {
		if path.Ext(f.path) == ".1" && err == nil {
			manual[i].path += ".gz"
			manual[i].data, err = compressAt(gzip.BestCompression, f.data)
		}
	}
	return slices.Concat(moved(b.programs, "/usr/bin"), documents, system, manual), err
}
