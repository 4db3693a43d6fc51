package raftlog

import (
	"os"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// TestScrubbingRepairsALogThatIsInUse damages the file that holds one of the log's entries. The Scrub function then reports the damaged
// entries. Once those entries have been dropped, the log must be intact again.
func TestScrubbingRepairsALogThatIsInUse(t *testing.T) {
	t.Parallel()
	const last = 20
	overwrite := func(g *segment, _ string, p place) error {
		_, err := g.WriteAt([]byte("rot"), int64(p.offset+p.size/2))
		return err
	}
	truncate := func(_ *segment, path string, p place) error { return os.Truncate(path, int64(p.offset)) }
	remove := func(_ *segment, path string, _ place) error { return os.Remove(path) }
	for _, damage := range []func(*segment, string, place) error{overwrite, truncate, remove} {
		for _, index := range []uint64{1, last} {
			synctest.Test(t, func(t *testing.T) {
				path := t.TempDir()
				reopen := func() logs {
					dir, err := makeDirectory(vfs.Default, path)
					require.NoError(t, err)
					return open(t, dir)
				}
				l := reopen()
				scrub := func() []Finding {
					synctest.Wait()
					found, err := Scrub(t.Context(), l, func(int) error { return nil })
					require.NoError(t, err)
					return found
				}
				fill(t, l, 1, 1, last, 3500)
				require.Empty(t, scrub())
				p := l[0].replica(replicaID{1, 1}).places[index-1]
				require.Equal(t, index == last, p.segment == l[0].active.number)
				file := l[0].segmentPath(p.segment)
				require.NoError(t, damage(l[0].segments[p.segment], file, p))

				reader, err := openReader(path)
				require.NoError(t, err)
				require.True(t, reader.Damage != nil || reader.CheckEntries(1, 1) != nil, "the startup check also detects the damage")
				require.NoError(t, reader.Close())

				found := scrub()
				require.NotEmpty(t, found)
				require.Equal(t, file, found[0].Damage.File)
				dropped := found[len(found)-1].Index
				fill(t, l, 1, last+1, last+1, 10)
				require.NoError(t, l.RemoveEntriesTo(1, 1, dropped))
				require.Empty(t, scrub())
				require.NoError(t, l.Close())
				l = reopen()
				require.Len(t, read(t, l, 1, dropped+1), int(last+1-dropped))
				require.NoError(t, l.Close())
			})
		}
	}
}
