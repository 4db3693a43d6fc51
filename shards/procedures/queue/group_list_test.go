package queue_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func (n *namespace) groups(req *flotillav1.ListGroupsRequest) *flotillav1.ListGroupsResponse {
	n.t.Helper()
	req.Queue = "q"
	return do[*flotillav1.ListGroupsResponse](n, req)
}

// listed returns a list of groups as text, such as "a:3+1 b:2+0 more", with the ready and the in-flight messages of each group.
func (n *namespace) listed(req *flotillav1.ListGroupsRequest) string {
	n.t.Helper()
	response := n.groups(req)
	var words []string
	for _, g := range response.GetGroups() {
		words = append(words, fmt.Sprintf("%s:%d+%d", g.GetName(), g.GetReady(), g.GetInFlight()))
	}
	if response.GetMore() {
		words = append(words, "more")
	}
	if response.GetApproximate() {
		words = append(words, "approximate")
	}
	return strings.Join(words, " ")
}

// fill sends the given number of messages to each of the groups "g0000", "g0001" and so on.
func (n *namespace) fill(groups, each int) {
	var all []*flotillav1.NewMessage
	for i := range groups {
		all = append(all, of(fmt.Sprintf("g%04d", i), make([]string, each)...)...)
	}
	for batch := range slices.Chunk(all, 1000) {
		n.send(batch...)
	}
}

func TestGroupsAreListedByBacklog(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	require.Empty(t, n.listed(&flotillav1.ListGroupsRequest{}))
	n.send(of("running", "r")...)
	n.receive("q", 1)
	oldest := n.Time
	for priority := range uint32(5) { // each of these lanes is too small for the index
		n.send(&flotillav1.NewMessage{Group: "spread", Priority: 4 - priority})
		n.pass(time.Second)
	}
	n.send(slices.Concat(of("b", "1", "2", "3", "4"), text("1", "2", "3"), of("a", "1", "2"))...)
	require.Equal(t, "spread:5+0 b:4+0 :3+0 a:2+0 running:0+1", n.listed(&flotillav1.ListGroupsRequest{}))
	require.Equal(t, "spread:5+0 more", n.listed(&flotillav1.ListGroupsRequest{Limit: 1}))
	require.Equal(t, "none:0+0", n.listed(&flotillav1.ListGroupsRequest{Group: new("none")}))
	all := n.groups(&flotillav1.ListGroupsRequest{}).GetGroups()
	require.EqualValues(t, oldest, all[0].GetOldestAt().AsTime().UnixMilli())
	require.Nil(t, all[4].GetOldestAt())
	n.requireNothingLeft()
}

func TestListOfGroupsShowsStoppedGroupsAndOverrides(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, Stops: true, DeliveriesMax: 1, DeadLetterQueue: "dead"})
	require.Empty(t, n.listed(&flotillav1.ListGroupsRequest{Overridden: true}))
	n.send(of("b", "1")...)
	n.nack(0, false, n.receive("q", 1)...)
	n.pause(new("b"))
	n.pause(new(""))
	n.limit("a", 0, 2)
	require.Equal(t, ":0+0 a:0+0 more", n.listed(&flotillav1.ListGroupsRequest{Overridden: true, Limit: 2}))
	require.Equal(t, "a:0+0 b:1+0", n.listed(&flotillav1.ListGroupsRequest{Overridden: true, Limit: 2, After: new("")}))
	b := n.groups(&flotillav1.ListGroupsRequest{}).GetGroups()[0]
	require.True(t, b.GetStopped())
	require.Equal(t, "incident", b.GetPause().GetReason())
	require.Nil(t, b.GetLimits())
}

func TestLargestGroupsAreFoundWithoutReadingTheOthers(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.fill(1100, 2)
	n.send(of("large", make([]string, 50)...)...)
	n.send(of("g1099", "third")...)
	require.Equal(t, "large:50+0 more", n.listed(&flotillav1.ListGroupsRequest{Limit: 1}))
	require.Less(t, n.Reads, 50)
	require.Equal(t, "large:50+0 g0000:2+0 more approximate", n.listed(&flotillav1.ListGroupsRequest{Limit: 2}))
}

func TestGroupsOfAnEarlierLevelAreIndexedInSlices(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.OldLevel = 12
	n.set(&flotillav1.QueueSettings{GroupInFlightMax: 1})
	n.send(of("large", "held", "withheld")...)
	n.receive("q", 1)
	n.send(of("large", make([]string, 49)...)...)
	n.fill(1100, 1)
	n.OldLevel = 0
	top := &flotillav1.ListGroupsRequest{Limit: 1}
	require.Equal(t, "g0000:1+0 more approximate", n.listed(top))

	n.pause(nil)
	require.True(t, n.FireTimer(t))
	require.Equal(t, "g0000:1+0 more approximate", n.listed(top))
	n.pass(0)
	require.Equal(t, "large:50+1 more", n.listed(top))
	last := do[*flotillav1.PeekMessagesResponse](n, &flotillav1.PeekMessagesRequest{Queue: "q", Skip: 1100, Limit: 1})
	require.Equal(t, "withheld", bodies(last.GetMessages()))
	n.requireNothingLeft()
}
