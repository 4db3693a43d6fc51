package backup_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/backup"
)

// rowsOf returns incompressible rows of 1 MiB each.
func rowsOf(n int) (rows []byte) {
	for i := range n {
		rows = binary.AppendUvarint(rows, 1<<20)
		for j := range 1 << 17 {
			rows = binary.BigEndian.AppendUint64(rows, uint64(i<<20+j)*0x9e3779b97f4a7c15)
		}
	}
	return rows
}

// write writes a backup that is large enough to need several part files. It returns the backup's folder and rows.
func write(t *testing.T, dir string, keys backup.Keys) (folder string, rows []byte) {
	t.Helper()
	w, err := backup.Create(t.Context(), backup.Dir(dir), keys, "acme", "live", time.Unix(1, 0))
	require.NoError(t, err)
	var history, rest []byte
	for range 5 {
		more := rowsOf(7)
		history, rest = append(history, more[:len(more)/7*3]...), append(rest, more[len(more)/7*3:]...)
		require.NoError(t, w.Add(t.Context(), more[:len(more)/7*3], more[len(more)/7*3:]))
	}
	_, err = backup.Open(t.Context(), backup.Dir(dir), w.Folder())
	require.ErrorIs(t, err, backup.ErrUnfinished)
	m, err := w.Finish(t.Context(), backup.End{State: []byte("state"), Revision: 7, Time: time.Unix(2, 0), Keys: 35})
	require.NoError(t, err)
	require.Len(t, m.Parts, 2)
	return w.Folder(), append(history, rest...)
}

// read returns all rows of a backup.
func read(t *testing.T, dir string, keys backup.Keys, folder string) (rows []byte, err error) {
	t.Helper()
	m, err := backup.Open(t.Context(), backup.Dir(dir), folder)
	if err != nil {
		return nil, err
	}
	for piece, err := range (&backup.Found{Folder: folder, Manifest: m}).Rows(t.Context(), backup.Dir(dir), keys, 1<<18) {
		if err != nil {
			return nil, err
		}
		require.Len(t, piece, 1<<20+3, "a whole row")
		rows = append(rows, piece...)
	}
	return rows, nil
}

func TestBackupIsReadAsItWasWritten(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	folder, want := write(t, dir, backup.Keys{})
	rows, err := read(t, dir, backup.Keys{}, folder)
	require.NoError(t, err)
	require.True(t, bytes.Equal(want, rows))
	require.NoError(t, os.Mkdir(filepath.Join(dir, "photos"), 0o700))
	require.NoError(t, os.Mkdir(filepath.Join(dir, "acme.live.0"), 0o700))
	list, err := backup.List(t.Context(), backup.Dir(dir))
	require.NoError(t, err)
	require.Len(t, list, 2)
	require.ErrorIs(t, list[0].Err, backup.ErrUnfinished)
	require.EqualValues(t, 7, list[1].Revision)
}

// The error names the damaged file.
func TestDamagedFilesAreRejected(t *testing.T) {
	t.Parallel()
	original := t.TempDir()
	folder, _ := write(t, original, backup.Keys{})
	const first, second, manifest = "part-000001.zst", "part-000002.zst", "manifest.json"
	for name, tt := range map[string]struct {
		file string
		edit func(data []byte) []byte // if nil, the file is deleted
		want string
	}{
		"a part is missing":            {file: second, want: "is missing"},
		"a part is cut off":            {file: first, edit: func(data []byte) []byte { return data[:len(data)/2] }, want: "is truncated"},
		"a part is empty":              {file: first, edit: func([]byte) []byte { return nil }, want: "is truncated"},
		"a bit of a part":              {file: second, edit: func(data []byte) []byte { data[len(data)/2] ^= 1; return data }, want: "is damaged"},
		"a part is longer":             {file: second, edit: func(data []byte) []byte { return append(data, 0) }, want: "is damaged"},
		"a foreign manifest":           {file: manifest, edit: func([]byte) []byte { return []byte(`{"name": "left-pad"}`) }, want: "not a backup manifest"},
		"the manifest is no JSON":      {file: manifest, edit: func(data []byte) []byte { return data[:len(data)-20] }, want: "is damaged"},
		"a digit of the manifest":      {file: manifest, edit: replace(`"revision":"7"`, `"revision":"8"`), want: "checksum mismatch"},
		"the manifest is missing":      {file: manifest, want: "is incomplete"},
		"a manifest in a newer format": {file: manifest, edit: func([]byte) []byte { return newer }, want: "use a newer flotilla"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			require.NoError(t, os.CopyFS(dir, os.DirFS(original)))
			path := filepath.Join(dir, folder, tt.file)
			if tt.edit == nil {
				require.NoError(t, os.Remove(path))
			} else {
				data, err := os.ReadFile(path)
				require.NoError(t, err)
				require.NoError(t, os.WriteFile(path, tt.edit(data), 0o600))
			}
			_, err := read(t, dir, backup.Keys{}, folder)
			require.ErrorContains(t, err, tt.want)
			require.ErrorContains(t, err, tt.file)
		})
	}
	t.Run("parts in another order", func(t *testing.T) {
		t.Parallel()
		dir := t.TempDir()
		require.NoError(t, os.CopyFS(dir, os.DirFS(original)))
		in := func(name string) string { return filepath.Join(dir, folder, name) }
		require.NoError(t, os.Rename(in(first), in("other")))
		require.NoError(t, os.Rename(in(second), in(first)))
		require.NoError(t, os.Rename(in("other"), in(second)))
		_, err := read(t, dir, backup.Keys{}, folder)
		require.ErrorContains(t, err, first)
	})
}

func replace(old, with string) func([]byte) []byte {
	return func(data []byte) []byte { return []byte(strings.Replace(string(data), old, with, 1)) }
}

// newer is a manifest in a future format.
var newer = backup.Seal([]byte(`{"format":2,"parts":"elsewhere"}`))

// FuzzFiles checks that reading a backup with arbitrary file contents either fails or returns only complete rows.
func FuzzFiles(f *testing.F) {
	dir := backup.Dir(f.TempDir())
	w, err := backup.Create(f.Context(), dir, backup.Keys{}, "acme", "live", time.Unix(1, 0))
	require.NoError(f, err)
	require.NoError(f, w.Add(f.Context(), []byte("\x03row\x00"), []byte("\x01r")))
	_, err = w.Finish(f.Context(), backup.End{Revision: 7, Time: time.Unix(2, 0), Keys: 1})
	require.NoError(f, err)
	manifest, err := dir.Read(f.Context(), w.Folder()+"/manifest.json")
	require.NoError(f, err)
	part, err := dir.Read(f.Context(), w.Folder()+"/part-000001.zst")
	require.NoError(f, err)
	f.Add(manifest, part, false)
	f.Add([]byte(`{"format":1,"parts":[{"name":"p","rows_bytes":9}]}`), part, true)
	f.Fuzz(func(t *testing.T, manifest, part []byte, seal bool) {
		if seal { // give the manifest a valid checksum
			manifest = backup.Seal(backup.WithPart(manifest, part))
		}
		place := memory{files: map[string][]byte{"f/manifest.json": manifest}}
		m, err := backup.Open(t.Context(), place, "f")
		if err != nil {
			return
		}
		for _, p := range m.Parts {
			place.files["f/"+p.Name] = part
		}
		for rows, err := range (&backup.Found{Folder: "f", Manifest: m}).Rows(t.Context(), place, backup.Keys{}, 1) {
			if err != nil {
				return
			}
			size, n := binary.Uvarint(rows)
			require.Len(t, rows, n+int(size))
		}
	})
}

// memory is a backup location whose files can only be read.
type memory struct {
	backup.Place
	files map[string][]byte
}

func (m memory) Read(_ context.Context, name string) ([]byte, error) {
	data, ok := m.files[name]
	if !ok {
		return nil, fmt.Errorf("read %s: %w", name, fs.ErrNotExist)
	}
	return data, nil
}
