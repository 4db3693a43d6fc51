// Command generate writes the files of gateway/protocols/openapi. Its argument is the repository root (default ".").
//
// RPC schemas come from proto/gen, so generate that first. Their descriptions come from the comments in
// proto/flotilla/v1, and the plain HTTP routes from the table in gateway/protocols/rest.
package main

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

func main() {
	root := "."
	if len(os.Args) > 1 {
		root = os.Args[1]
	}
	if err := write(root); err != nil {
		fmt.Fprintln(os.Stderr, "describe the API:", err)
		os.Exit(1)
	}
}

func write(root string) error {
	text, err := describe(filepath.Join(root, "proto"))
	if err != nil {
		return err
	}
	packed, err := pack(text)
	if err != nil {
		return err
	}
	name := filepath.Join(root, "gateway", "protocols", "openapi", "openapi.json")
	return errors.Join(os.WriteFile(name, text, 0o644), os.WriteFile(name+".gz.base64", packed, 0o644)) //nolint:gosec // they are source files
}

// pack compresses a text, and encodes that in lines of base64.
func pack(text []byte) ([]byte, error) {
	var compressed bytes.Buffer
	w, err := gzip.NewWriterLevel(&compressed, gzip.BestCompression)
	if err != nil {
		return nil, err
	}
	if _, err := w.Write(text); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	var lines []byte
	for line := range slices.Chunk(compressed.Bytes(), 90) {
		lines = append(base64.StdEncoding.AppendEncode(lines, line), '\n')
	}
	return lines, nil
}
