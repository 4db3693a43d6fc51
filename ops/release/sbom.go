package main

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

// sbom lists what the programs of a platform are made of, in CycloneDX: the modules that the linker has recorded in them, Go, and the
// packages in the console.
func (r *release) sbom(b build) ([]byte, error) {
	whole := cdx.Component{
		BOMRef: r.nameOf(b), Type: cdx.ComponentTypeApplication, Name: "flotilla", Version: r.version,
		PackageURL: packageURL(module, "v"+r.version), Licenses: &cdx.Licenses{{License: &cdx.License{ID: "Apache-2.0"}}},
		Properties: &[]cdx.Property{{Name: "commit", Value: r.commit}, {Name: "platform", Value: b.String()}},
	}
	embedded, err := r.consolePackages()
	if err != nil {
		return nil, err
	}
	components, programs := make(map[string]cdx.Component), []string(nil)
	dependencies := []cdx.Dependency{{Ref: whole.BOMRef, Dependencies: &programs}}
	for i, program := range b.programs {
		programs = append(programs, program.path)
		components[program.path] = cdx.Component{
			BOMRef: program.path, Type: cdx.ComponentTypeApplication, Name: program.path, Version: r.version,
			Hashes: &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sha256.Sum256(program.data))}},
		}
		var uses []string
		// Scanners know Go's own library by this name.
		standard := &debug.Module{Path: "stdlib", Version: strings.TrimPrefix(b.infos[i].GoVersion, "go")}
		for _, m := range append([]*debug.Module{standard}, b.infos[i].Deps...) {
			ref := packageURL(m.Path, m.Version)
			library := cdx.Component{BOMRef: ref, Type: cdx.ComponentTypeLibrary, Name: m.Path, Version: m.Version, PackageURL: ref}
			if m.Sum != "" {
				library.Properties = &[]cdx.Property{{Name: "go.sum", Value: m.Sum}}
			}
			components[ref], uses = library, append(uses, ref)
		}
		if i == 0 { // flotilla itself
			for _, library := range embedded {
				components[library.BOMRef], uses = library, append(uses, library.BOMRef)
			}
		}
		dependencies = append(dependencies, cdx.Dependency{Ref: program.path, Dependencies: &uses})
	}
	var list []cdx.Component
	for _, ref := range slices.Sorted(maps.Keys(components)) {
		list = append(list, components[ref])
	}
	bom := cdx.NewBOM()
	bom.Metadata = &cdx.Metadata{Timestamp: r.time.Format(time.RFC3339), Component: &whole}
	bom.Components, bom.Dependencies = &list, &dependencies
	var text bytes.Buffer
	err = cdx.NewBOMEncoder(&text, cdx.BOMFileFormatJSON).SetPretty(true).EncodeVersion(bom, cdx.SpecVersion1_6)
	return text.Bytes(), err
}

// noticeHead begins the notice of each package that is bundled into the console: see sdk/ts/console/build.js.
var noticeHead = regexp.MustCompile(`(?m)^(\S+) (\d+\.\d+\.\d+): `)

func (r *release) consolePackages() (packages []cdx.Component, err error) {
	notices, err := fs.ReadFile(r.tree, "gateway/services/console/page/licenses.txt")
	for _, head := range noticeHead.FindAllStringSubmatch(string(notices), -1) {
		ref := "pkg:npm/" + strings.ReplaceAll(head[1], "@", "%40") + "@" + head[2]
		packages = append(packages, cdx.Component{BOMRef: ref, Type: cdx.ComponentTypeLibrary, Name: head[1], Version: head[2], PackageURL: ref})
	}
	return packages, err
}

func packageURL(path, version string) string {
	return "pkg:golang/" + path + "@" + strings.ReplaceAll(version, "+", "%2B")
}
