package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
)

const (
	modeText    = 0o644
	modeProgram = 0o755
)

// A file is a part of an archive, a package or an image.
type file struct {
	path string
	mode fs.FileMode
	data []byte
}

// readFiles reads a file, or all in a directory, and gives it another path.
func readFiles(tree fs.FS, from, to string, mode fs.FileMode) (files []file, err error) {
	err = fs.WalkDir(tree, from, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		data, err := fs.ReadFile(tree, name)
		files = append(files, file{path.Join(to, strings.TrimPrefix(name, from)), mode, data})
		return err
	})
	return files, err
}

// gather reads texts, each to a path below dir.
func gather(tree fs.FS, dir string, paths map[string]string) (all []file, err error) {
	for _, from := range slices.Sorted(maps.Keys(paths)) {
		files, err := readFiles(tree, from, path.Join(dir, paths[from]), modeText)
		if err != nil {
			return nil, err
		}
		all = append(all, files...)
	}
	return all, nil
}

// moved are the same files in a directory.
func moved(files []file, dir string) []file {
	files = slices.Clone(files)
	for i := range files {
		files[i].path = path.Join(dir, files[i].path)
	}
	return files
}

// tar has the entries that are given, and then the files by their paths, which belong to root.
func (s stamp) tar(files []file, first ...*tar.Header) ([]byte, error) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, header := range first {
		header.ModTime = s.time
		if err := w.WriteHeader(header); err != nil {
			return nil, err
		}
	}
	for _, f := range slices.SortedFunc(slices.Values(files), func(a, b file) int { return strings.Compare(a.path, b.path) }) {
		if err := w.WriteHeader(&tar.Header{Name: f.path, Mode: int64(f.mode), Size: int64(len(f.data)), ModTime: s.time}); err != nil {
			return nil, err
		}
		if _, err := w.Write(f.data); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return archive.Bytes(), err
}

func (s stamp) tarGz(files []file) ([]byte, error) {
	archive, err := s.tar(files)
	if err != nil {
		return nil, err
	}
	return compress(archive)
}

func (s stamp) zip(files []file) ([]byte, error) {
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	for _, f := range files {
		header := &zip.FileHeader{Name: f.path, Method: zip.Deflate, Modified: s.time}
		header.SetMode(f.mode)
		entry, err := w.CreateHeader(header)
		if err != nil {
			return nil, err
		}
		if _, err := entry.Write(f.data); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return archive.Bytes(), err
}

func compress(data []byte) ([]byte, error) { return compressAt(gzip.DefaultCompression, data) }

func compressAt(level int, data []byte) ([]byte, error) {
	var compressed bytes.Buffer
	w, err := gzip.NewWriterLevel(&compressed, level)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(data)
	err = errors.Join(err, w.Close())
	return compressed.Bytes(), err
}
