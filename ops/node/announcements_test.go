package node

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// record returns a node record for the given start (boot) of the node. A higher boot number means a later start.
func record(boot uint64, address string) *internalv1.NodeRecord {
	return &internalv1.NodeRecord{BootId: fmt.Sprintf("boot-%d", boot), BootTimeMs: boot, PeerAddress: address}
}

// A node that restarts with a new address announces that address to its peers. The peers use it until the catalog has a newer record.
func TestAnnouncedAddressIsUsedUntilTheCatalogHasANewerRecord(t *testing.T) {
	t.Parallel()
	var s announcements
	first := record(1, "a:1")
	require.Equal(t, "a:1", s.current("n", first).GetPeerAddress(), "there is no announcement")

	s.add("n", record(1, "a:1"), first)
	require.Empty(t, s.byNode, "an announcement that matches the catalog is not stored")

	s.add("n", record(2, "b:1"), first)
	require.Equal(t, "b:1", s.current("n", first).GetPeerAddress(), "it moved, and the catalog does not know")

	// The catalog has caught up and the node has moved again, so the old announcement must be ignored.
	third := record(3, "c:1")
	require.Equal(t, "c:1", s.current("n", third).GetPeerAddress())
	require.Equal(t, "a:1", s.current("n", first).GetPeerAddress())

	s.add("n", record(2, "b:1"), third)
	require.Equal(t, "c:1", s.current("n", third).GetPeerAddress(), "a late announcement from an earlier process is ignored")

	s.add("", record(4, "d:1"), nil)
	s.add("other", &internalv1.NodeRecord{BootTimeMs: 4, PeerAddress: "d:1"}, nil)
	s.add("other", record(4, ""), nil)
	require.Empty(t, s.byNode, "announcements without a node ID, boot ID or address are ignored")
}

func TestAddressAnnouncementsArePropagated(t *testing.T) {
	t.Parallel()
	var s announcements
	first := record(1, "a:1")
	s.add("moved", record(2, "b:1"), first)
	s.add("stranger", record(2, "c:1"), nil)
	news := s.newerThan(map[string]*internalv1.NodeRecord{"moved": first, "stays": record(1, "d:1")})
	require.Len(t, news, 1)
	require.Equal(t, "b:1", news["moved"].GetPeerAddress())
	require.Empty(t, s.newerThan(map[string]*internalv1.NodeRecord{"moved": record(2, "b:1")}), "the catalog has caught up")
}

func TestAddressAnnouncementsAreBounded(t *testing.T) {
	t.Parallel()
	var s announcements
	for i := range 3 * announcementsMax {
		s.add(fmt.Sprint(i), record(1, "a:1"), nil)
		require.LessOrEqual(t, len(s.byNode), announcementsMax)
	}
}
