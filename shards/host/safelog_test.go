package host_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/store"
)

// damageLog overwrites some text in the Raft log of a node, which may be running.
func (g *group) damageLog(id, text string) {
	g.t.Helper()
	segments, err := filepath.Glob(g.members[id].dir + "/raft/*/*/log-0/*.log")
	require.NoError(g.t, err)
	content, err := os.ReadFile(segments[0])
	require.NoError(g.t, err)
	file, err := os.OpenFile(segments[0], os.O_WRONLY, 0)
	require.NoError(g.t, err)
	_, err = file.WriteAt([]byte("???"), int64(bytes.Index(content, []byte(text))))
	require.NoError(g.t, err)
	require.NoError(g.t, file.Close())
}

func TestFollowerThatNeedsADamagedEntryGetsASnapshot(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, n2, n3 := g.three()
		g.put([]*host.Host{n1}, "a", "its term is needed")
		g.get(n3, "a")
		g.stop("03")
		g.put([]*host.Host{n1}, "b", "its command is needed")
		g.put([]*host.Host{n1}, "c", "intact")
		g.damageLog("01", "its term")
		g.damageLog("01", "its command")
		n3 = g.again("03", 3)
		require.NoError(t, n3.WaitReady(g.ctx()))
		require.Equal(t, "its command is needed", g.get(n3, "b"))
		g.put([]*host.Host{n1, n2, n3}, "d", "later")
		require.Nil(t, n1.Store().Damage())
		g.stop("01")
		damage, err := g.verify("01", 1)
		require.NoError(t, err)
		require.Empty(t, damage)
	})
}

func TestScrubRepairsTheRaftLogEvenIfTheStoreIsDamaged(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		h := g.again("01", 1)
		g.put([]*host.Host{h}, "a", "a value")
		g.damageLog("01", "a value")
		damage := &store.DamagedError{File: "a table"}
		h.Store().NoteDamage(damage)
		require.ErrorIs(t, h.Scrub(g.ctx(), func(int) error { return nil }), damage)
		require.NotNil(t, h.RepairedLog())
	})
}

// A replica that has halted after an apply failure skips entries, so it must not save a snapshot that claims to include them. The test
// calls FreezeLog, as a halt does. It then writes a key, requests a snapshot and rolls the state back. A restart must then replay the
// write.
func TestHaltedReplicaSavesNoSnapshot(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		writeAndSnapshot := func(h *host.Host, value string) {
			g.put([]*host.Host{h}, "a", value)
			_, err := h.ShortenLog(g.ctx(), dataShard)
			require.NoError(t, err)
			g.stop("01")
		}
		writeAndSnapshot(g.again("01", 1), "applied")
		restore := g.keepPart("01", "state")
		h := g.again("01", 1)
		h.FreezeLog(dataShard)
		writeAndSnapshot(h, "skipped")
		restore()
		_, err := g.verify("01", 1)
		require.NoError(t, err)
		h = g.again("01", 1)
		require.NoError(t, h.WaitReady(g.ctx()))
		require.Equal(t, "skipped", g.get(h, "a"))
	})
}
