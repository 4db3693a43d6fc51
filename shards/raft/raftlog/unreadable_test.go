package raftlog

import (
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// badDirectory has a file with an unreadable byte.
type badDirectory struct {
	directory
	name string
	at   int64
}

func (d badDirectory) open(name string) (file, int64, error) {
	f, size, err := d.directory.open(name)
	if name == d.name {
		f = badFile{f, d.at}
	}
	return f, size, err
}

type badFile struct {
	file
	at int64
}

func (f badFile) ReadAt(b []byte, offset int64) (int, error) {
	if offset <= f.at && f.at < offset+int64(len(b)) {
		return 0, syscall.EIO
	}
	return f.file.ReadAt(b, offset)
}

func TestUnreadableSectorIsReportedAsDamageOnlyIfItHoldsLogData(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := newMemory()
		l := open(t, dir)
		fill(t, l, 1, 1, 2, 100)
		require.NoError(t, l.Close())
		name, tail := l[0].active.name(), l[0].tail

		for _, harmless := range []badDirectory{{dir, lengthName, 0}, {dir, name, tail + blockBytes}} {
			l = open(t, harmless)
			require.Len(t, read(t, l, 1, 1), 2)
			require.NoError(t, l.Close())
		}
		// Even without the file that records the log's length, an unreadable last write must count as damage and not as a torn write.
		require.NoError(t, dir.remove(lengthName))
		for at := int64(0); at < tail; at += blockBytes {
			_, err := openStore(badDirectory{dir, name, at}, small, quiet())
			require.ErrorAs(t, err, new(*DamagedError))
		}
	})
}
