package store

import (
	"bytes"
	"io"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// countedWrites counts the writes to its files, and fails them while err is set.
type countedWrites struct {
	vfs.FS
	count int
	err   error
}

func (c *countedWrites) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := c.FS.Create(name, category)
	return countedWriter{file, c}, err
}

type countedWriter struct {
	vfs.File
	writes *countedWrites
}

func (c countedWriter) Write(b []byte) (int, error) {
	if c.writes.count++; c.writes.err != nil {
		return 0, c.writes.err
	}
	return c.File.Write(b)
}

func TestBufferedWritesReachTheFileOrFail(t *testing.T) {
	t.Parallel()
	for name, finish := range map[string]func(vfs.File) error{
		"Sync": vfs.File.Sync, "SyncData": vfs.File.SyncData, "Close": vfs.File.Close,
		"SyncTo": func(f vfs.File) error { _, err := f.SyncTo(1); return err },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			disk := &countedWrites{FS: vfs.NewMem()}
			files := &bufferedFiles{FS: disk}
			write := func(name string) (file vfs.File, content []byte) {
				file, err := files.Create(name, flushFiles)
				require.NoError(t, err)
				for i := range 50 {
					block := bytes.Repeat([]byte{byte(i)}, 4000)
					content = append(content, block...)
					_, err := file.Write(block)
					require.NoError(t, err)
				}
				return file, content
			}

			failing, _ := write("1" + blobSuffix)
			disk.err = syscall.ENOSPC
			require.ErrorIs(t, finish(failing), syscall.ENOSPC)

			disk.count, disk.err = 0, nil
			file, want := write("2" + tableSuffix)
			require.NoError(t, finish(file))
			require.Equal(t, 2, disk.count)
			stored, err := disk.Open("2" + tableSuffix)
			require.NoError(t, err)
			got, err := io.ReadAll(stored)
			require.NoError(t, err)
			require.True(t, bytes.Equal(want, got))
		})
	}
}
