package main

import (
	"context"
	"os"
	"path/filepath"
)

const providerName = "terraform-provider-flotilla"

// provider builds the Terraform provider, and returns the files of its archive.
func (s *source) provider(ctx context.Context, env []string) ([]file, error) {
	dir, binary := filepath.Join(s.root, "ops", "terraform"), filepath.Join(s.work, providerName)
	if _, err := output(ctx, dir, env, "go", "build", s.linkFlags(), "-o", binary, "."); err != nil {
		return nil, err
	}
	data, err := os.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	own, err := os.ReadFile(filepath.Join(s.root, "LICENSE"))
	if err != nil {
		return nil, err
	}
	others, err := licenses(ctx, dir, ".", env)
	return []file{{providerName + "_v" + s.version, modeProgram, data}, {"LICENSE", modeText, own}, {"THIRD-PARTY-LICENSES", modeText, others}}, err
}

// providerArchiveName is the name that registries and filesystem mirrors require.
func (s stamp) providerArchiveName(p platform) string {
	return providerName + "_" + s.version + "_" + p.os + "_" + p.arch + ".zip"
}
