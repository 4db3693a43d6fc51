package simulate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/placement/plan"
)

// Verb is what an event does.
type Verb string

// These are the kinds of events that can be simulated.
const (
	// Kill crashes nodes.
	Kill Verb = "kill"
	// Revive restarts killed nodes with their data.
	Revive Verb = "revive"
	// Join adds new nodes.
	Join Verb = "join"
	// Drain and Undrain act like the operator commands with the same names.
	Drain   Verb = "drain"
	Undrain Verb = "undrain"
	// Grow adds new shards, which are empty.
	Grow Verb = "grow"
	// Hot gives some shards a much higher load than the others.
	Hot Verb = "hot"
	// Pause and Resume act like the operator commands with the same names.
	Pause  Verb = "pause"
	Resume Verb = "resume"
	// Prefer sets the preferred regions.
	Prefer Verb = "prefer"
)

func verbs() []Verb {
	return []Verb{Kill, Revive, Join, Drain, Undrain, Grow, Hot, Pause, Resume, Prefer}
}

// An Event is something that happens to the simulated cluster at a given time, such as the crash of a node.
type Event struct {
	// At is when the event happens, relative to the start of the simulation.
	At time.Duration
	// Verb is the kind of event.
	Verb Verb
	// Which is the event's argument. For Kill, Revive, Drain and Undrain, it is the name of a node, a region or a zone,
	// REGION/ZONE, or a number of nodes to pick at random. Revive and Undrain default to all eligible nodes. For Join, it is the
	// number of nodes to add (default 1). For Grow and Hot, it is a number of shards. For Prefer, it is a comma-separated list
	// of regions, or empty to clear the preference.
	Which string
}

// String formats the event with its time, as in 10m0s:kill=3.
func (e Event) String() string { return e.At.String() + ":" + e.what() }

func (e Event) what() string {
	if e.Which == "" {
		return string(e.Verb)
	}
	return string(e.Verb) + "=" + e.Which
}

// ParseEvent parses an event such as kill=3, join=5, drain=n7 or revive, which occurs at the given time.
func ParseEvent(at time.Duration, what string) (Event, error) {
	verb, which, valued := strings.Cut(what, "=")
	e := Event{At: at, Verb: Verb(verb), Which: which}
	_, notNumber := strconv.ParseUint(which, 10, 32)
	switch {
	case at < 0:
		return Event{}, fmt.Errorf("%s is before the start of the simulation", e)
	case !slices.Contains(verbs(), e.Verb):
		names := make([]string, 0, len(verbs()))
		for _, v := range verbs() {
			names = append(names, string(v))
		}
		return Event{}, fmt.Errorf("unknown event %q: valid events are %s", verb, strings.Join(names, ", "))
	case valued && (e.Verb == Pause || e.Verb == Resume):
		return Event{}, fmt.Errorf("%q: %s takes no argument", what, verb)
	case e.Verb == Prefer: // the regions are checked once the cluster is known
	case valued && which == "" || !valued && (e.Verb == Kill || e.Verb == Drain):
		return Event{}, fmt.Errorf("%q needs a target: specify a node count, a node name, a region or a zone, as in %s=3 or %s=n7", what, verb, verb)
	case (e.Verb == Grow || e.Verb == Hot) && notNumber != nil || valued && e.Verb == Join && notNumber != nil:
		return Event{}, fmt.Errorf("%q needs a count, as in %s=5", what, verb)
	case which == "0":
		return Event{}, fmt.Errorf("%q changes nothing: use 1 or more", what)
	}
	return e, nil
}

// happening is an event whose nodes and shards have been resolved.
type happening struct {
	Event
	nodes   []int       // indexes into the view's nodes
	join    []plan.Node // the nodes to add
	count   int         // the number of shards to add
	hot     []int       // indexes into the view's shards
	regions []string    // the preferred regions
}

// crowd tracks which nodes exist, which are running and which are drained after each event. This state can be computed before the
// simulation runs, because placement's steps do not affect it.
type crowd struct {
	nodes       []plan.Node
	up, drained []bool
	draw        func(n int) int
}

// settle determines which nodes and shards each event applies to, going through the events in time order. It runs before the
// simulation, so that impossible events are rejected early.
func settle(v plan.View, events []Event, draw func(n int) int) ([]happening, error) {
	c := &crowd{draw: draw}
	for _, n := range v.Nodes {
		c.add(n)
	}
	events = slices.Clone(events)
	slices.SortStableFunc(events, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	var list []happening
	shards := len(v.Shards)
	for _, e := range events {
		h := happening{Event: e}
		var err error
		switch e.Verb {
		case Kill:
			h.nodes, err = c.find(e, "run", func(i int) bool { return c.up[i] })
		case Revive:
			h.nodes, err = c.find(e, "are dead", func(i int) bool { return !c.up[i] })
		case Drain:
			h.nodes, err = c.find(e, "are not drained", func(i int) bool { return !c.drained[i] })
		case Undrain:
			h.nodes, err = c.find(e, "are drained", func(i int) bool { return c.drained[i] })
		case Join:
			h.join, err = c.join(e, v.Now)
		case Grow:
			h.count, err = strconv.Atoi(e.Which)
			if shards += h.count; shards > shardsMax {
				err = fmt.Errorf("the cluster would have %d shards, but at most %d can be simulated", shards, shardsMax)
			}

		case Hot:
			h.hot, err = someShards(e, shards, draw)
		case Prefer:
			h.regions = strings.FieldsFunc(strings.ToLower(e.Which), func(r rune) bool { return r == ',' })
			err = plan.MayPrefer(plan.View{Nodes: c.nodes}, h.regions)
		case Pause, Resume:
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", e, err)
		}

		for _, i := range h.nodes {
			switch e.Verb {
			case Kill, Revive:
				c.up[i] = e.Verb == Revive
			default:
				c.drained[i] = e.Verb == Drain
			}
		}
		list = append(list, h)
	}
	return list, nil
}

// someShards chooses random shards for an event. It never chooses the first one, which is the system shard.
func someShards(e Event, shards int, draw func(n int) int) ([]int, error) {
	count, err := strconv.Atoi(e.Which)
	if err != nil || count >= shards {
		return nil, fmt.Errorf("there are only %d data shards", shards-1)
	}
	chosen := make(map[int]bool)
	for len(chosen) < count {
		chosen[1+draw(shards-1)] = true
	}
	return slices.Sorted(maps.Keys(chosen)), nil
}

func (c *crowd) add(n plan.Node) {
	c.nodes, c.up, c.drained = append(c.nodes, n), append(c.up, n.Alive), append(c.drained, n.Record.GetDrain() != nil)
}

// find returns the nodes that an event applies to. It considers only the nodes for which the given function returns true.
func (c *crowd) find(e Event, are string, fits func(int) bool) ([]int, error) {
	var able, named []int
	known := false
	matches := c.matcher(e.Which)
	for i, n := range c.nodes {
		name := matches(n)
		known = known || name
		if fits(i) {
			able = append(able, i)
			if name {
				named = append(named, i)
			}
		}
	}

	count, err := strconv.Atoi(e.Which)
	switch {
	case len(able) == 0:
		return nil, fmt.Errorf("there are no nodes then that %s", are)
	case e.Which == "":
		return able, nil
	case known && len(named) == 0:
		return nil, fmt.Errorf("%s is not among the nodes that %s then", e.Which, are)
	case known:
		return named, nil
	case err != nil && c.nodes[0].Record.GetRegion() != "":
		example := c.nodes[0].Record
		return nil, fmt.Errorf("there is no node, region or zone %q: one of the nodes is %s, in the region %q", e.Which, example.GetName(), example.GetRegion())
	case err != nil:
		return nil, fmt.Errorf("there is no node and no zone %q: one of the nodes is %s, in the zone %q", e.Which, c.nodes[0].Record.GetName(), c.nodes[0].Record.GetZone())
	case count > len(able):
		return nil, fmt.Errorf("only %d nodes %s then", len(able), are)
	}

	for i := range count {
		j := i + c.draw(len(able)-i)
		able[i], able[j] = able[j], able[i]
	}
	return slices.Sorted(slices.Values(able[:count])), nil
}

// matcher returns a function that selects the nodes that a name stands for. A node's name takes precedence over a region's, and a
// region's over a zone's.
func (c *crowd) matcher(name string) func(plan.Node) bool {
	isNode := func(n plan.Node) bool { return n.ID == name || n.Record.GetName() == name }
	inRegion := func(n plan.Node) bool { return n.Record.GetRegion() == name }
	switch {
	case slices.ContainsFunc(c.nodes, isNode):
		return isNode
	case slices.ContainsFunc(c.nodes, inRegion):
		return inRegion
	}
	return func(n plan.Node) bool {
		return n.Record.GetZone() == name || n.Record.GetRegion()+"/"+n.Record.GetZone() == name
	}
}

// join adds nodes, each to the zone with the fewest running nodes.
func (c *crowd) join(e Event, since time.Time) ([]plan.Node, error) {
	count, err := strconv.Atoi(cmp.Or(e.Which, "1"))
	if err != nil {
		return nil, errors.New("invalid number of nodes")
	}
	if len(c.nodes)+count > nodesMax {
		return nil, fmt.Errorf("the cluster would have %d nodes, but at most %d can be simulated", len(c.nodes)+count, nodesMax)
	}

	var zones []location // in order of first appearance
	has, taken := make(map[location]int), make(map[string]bool)
	for i, n := range c.nodes {
		zone := location{n.Record.GetRegion(), n.Record.GetZone()}
		if !slices.Contains(zones, zone) {
			zones = append(zones, zone)
		}
		if c.up[i] {
			has[zone]++
		}
		taken[n.ID], taken[n.Record.GetName()] = true, true
	}

	var joined []plan.Node
	for number := len(c.nodes) + 1; len(joined) < count; number++ {
		name := fmt.Sprintf("n%d", number)
		if taken[name] {
			continue
		}
		zone := slices.MinFunc(zones, func(a, b location) int { return cmp.Compare(has[a], has[b]) })
		has[zone]++
		joined = append(joined, newNode(name, zone, since.Add(e.At)))
		c.add(joined[len(joined)-1])
	}
	return joined, nil
}
