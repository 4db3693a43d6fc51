package determinism

import (
	"fmt"
	"regexp"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// triggerID duplicates the ID of the trigger procedure, whose internal package cannot be imported here.
const triggerID = 9

var triggerVersion = regexp.MustCompile(`\bversion:\s*(\d+)`)

func changeTrigger(c client) proto.Message {
	if c.node.replica.Level() < 12 {
		return put(c)
	}
	// Use only a few different settings, because a request to resume a trigger succeeds only if its settings match the trigger's
	// settings.
	name := c.name()
	return c.parse("flotilla.internal.v1.ChangeTriggerRequest", "name: %q change: TRIGGER_CHANGE_%s triggers_max: 3 accept_gap: %t settings {queue: %q include_values: true %s}",
		name, pick(c, "SET", "SET", "SET", "SET", "PAUSE", "RESUME", "RESUME", "DELETE"), c.oneIn(2), name, pick(c, "", "", `prefix: "a"`, "kinds: [2, 3]"))
}

func advanceTriggers(c client) proto.Message {
	if c.node.replica.Level() < 12 {
		return put(c)
	}
	text := fmt.Appendf(nil, "bytes_max: %d location: %q", pick(c, 0, 0, 1, 300), rarely(c, 100, "elsewhere"))
	stored := prototext.Format(c.read(c.parse("flotilla.internal.v1.ReadTriggersRequest", "")))
	for _, version := range triggerVersion.FindAllStringSubmatch(stored, -1) {
		list := "valid_versions"
		if c.oneIn(50) {
			list = "revoked_versions"
		}
		text = fmt.Appendf(text, " %s: %s", list, version[1])
	}
	return c.parse("flotilla.internal.v1.AdvanceTriggersRequest", "%s", text)
}

// fillBacklogs takes a backlog through a new prefix, an overflow, a move and its deletion. Each of them takes several slices of work.
func (g *generator) fillBacklogs() {
	c := client{generator: g, ns: g.newNamespace()}
	g.steady = true
	// A change has its own log entry. A random expiry command in the same entry would fire its timer before the coverage check sees it.
	change := func(name, format string, args ...any) {
		req := c.parse("flotilla.internal.v1.ChangeTriggerRequest", "name: %q %s", name, fmt.Sprintf(format, args...))
		require.NoError(g.t, g.commit(must(c.admit(req)))[0].Err)
	}
	stored := func() []*internalv1.TriggerRecord {
		return as[*internalv1.ReadTriggersResponse](c.read(&internalv1.ReadTriggersRequest{})).GetTriggers()
	}
	const settings = `change: TRIGGER_CHANGE_%s settings {queue: "q" prefix: %q}`
	change("a", settings, "SET", "k")
	change("b", settings, "SET", "k")
	c.putKeys(0)
	change("a", settings, "SET", "other")
	g.drain()
	require.EqualValues(g.t, burstSize, stored()[0].GetBacklog().GetCount())

	c.call(&flotillav1.CompactRequest{Revision: as[*flotillav1.PutResponse](c.call(&flotillav1.PutRequest{Key: []byte("last")})).GetRevision()})
	limited := must(c.admit(c.parse("flotilla.internal.v1.ChangeTriggerRequest", `name: "a" change: TRIGGER_CHANGE_PAUSE`)))
	limited.StoredBytesMax = 3 * stored()[0].GetBacklog().GetBytes()
	c.do(limited)
	g.drain()
	require.True(g.t, stored()[1].GetOverflowed())
	g.move(c.ns)
	change("a", "change: TRIGGER_CHANGE_DELETE")
	g.drain()
	require.Positive(g.t, g.covered["trigger.timerDiscard"])
	change("b", "accept_gap: true "+settings, "RESUME", "k")
	for range 5 {
		c.call(&internalv1.AdvanceTriggersRequest{ValidVersions: []uint64{stored()[0].GetVersion()}})
	}
}
