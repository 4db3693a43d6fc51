package simulate

import (
	"cmp"
	"container/heap"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/quorum"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

const (
	// livenessTTL is how long a crashed node still appears alive, until its liveness lease expires.
	livenessTTL = 10 * time.Second
	// planPause is the delay between a change and the next plan.
	planPause = 50 * time.Millisecond
	// changeTime is the duration of a Raft membership change.
	changeTime = 50 * time.Millisecond
)

// Config configures a simulation.
type Config struct {
	// Cluster is the initial state. It is not modified.
	Cluster plan.View
	// Policy is the placement policy.
	Policy plan.Policy
	// Events are the events to simulate, in any order.
	Events []Event
	// Duration is the time to simulate. If it is 0, the simulation runs until the cluster has converged after the last event.
	Duration time.Duration
	// ShardBytes is the size of each shard, and BytesPerSecond is the rate at which a new replica copies it.
	ShardBytes, BytesPerSecond uint64
	// Draw returns a random number in [0, n).
	Draw func(n int) int
	// Progress, if set, is called periodically. An error stops the simulation.
	Progress func(at time.Duration) error
}

func (c Config) validate() error {
	if c.ShardBytes > 1<<50 || c.BytesPerSecond == 0 || c.copyTime() > 365*24*time.Hour {
		return errors.New("copying a replica would take more than a year: use smaller shards or a higher rate")
	}
	for _, e := range c.Events {
		if c.Duration > 0 && e.At >= c.Duration {
			return fmt.Errorf("%s is not within the %v that are simulated: use a longer duration or an earlier time", e, c.Duration)
		}
	}
	return nil
}

func (c Config) copyTime() time.Duration {
	seconds := float64(c.ShardBytes) / float64(c.BytesPerSecond)
	return time.Duration(min(seconds, 1e9) * float64(time.Second))
}

// cluster is the state of a simulation.
type cluster struct {
	config      Config
	policy      plan.Policy
	planner     plan.Planner
	view        plan.View
	begin       time.Time
	now         time.Duration
	places      map[string]int // each node's index in the view, by ID
	nodes       []host         // has the same indexes as view.Nodes
	shards      []shard        // has the same indexes as view.Shards
	works       works
	order       int
	moves       []time.Time   // the deadlines of the moves that operators have requested
	planAt      time.Duration // the time of the next plan, or the constant never
	outageSince time.Duration // when the system shard lost its quorum, or the constant never
	changed     time.Duration // the time of the last change
	// measured is set if nodes report load.
	measured bool
	tally    tally
	result   *Result
}

const never = time.Duration(1<<63 - 1)

// host is a node's actual state. The view has the state that placement observes, which can lag behind.
type host struct {
	up     bool
	deaths int // counts the crashes, so that the timer of an earlier crash is ignored
	since  time.Time
}

// shard holds the simulation's state for a shard, besides its record.
type shard struct {
	bytes uint64
	begun int  // the sequence number of the latest change
	works bool // whether that change is in progress
	// replica is the ID of the replica that is being changed. state is the state that the replica has while the change is in
	// progress.
	replica uint64
	state   internalv1.ReplicaState
}

// work is a callback that is scheduled for a simulated time.
type work struct {
	at    time.Duration
	order int // breaks ties between equal times
	end   func()
}

type works []work

// Len, Less, Swap, Push and Pop implement heap.Interface.
func (w *works) Len() int { return len(*w) }

func (w *works) Less(i, j int) bool {
	a, b := (*w)[i], (*w)[j]
	return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.order, b.order)) < 0
}

func (w *works) Swap(i, j int) { (*w)[i], (*w)[j] = (*w)[j], (*w)[i] }

func (w *works) Push(x any) {
	if added, ok := x.(work); ok {
		*w = append(*w, added)
	}
}

func (w *works) Pop() any {
	last := (*w)[len(*w)-1]
	*w = (*w)[:len(*w)-1]
	return last
}

// Run validates the configuration and simulates it.
func Run(config Config) (*Result, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	events, err := settle(config.Cluster, config.Events, config.Draw)
	if err != nil {
		return nil, err
	}

	c := newCluster(config)
	for {
		next := c.planAt
		if len(c.works) > 0 {
			next = min(next, c.works[0].at)
		}
		if next == never {
			c.rest()
		}

		if len(events) > 0 {
			next = min(next, events[0].At)
		}
		if next == never || config.Duration > 0 && next >= config.Duration {
			break
		}

		c.pass(next)
		if len(events) > 0 && events[0].At == next {
			c.phase()
		}
		for len(events) > 0 && events[0].At == next {
			c.happen(events[0])
			events = events[1:]
		}

		for len(c.works) > 0 && c.works[0].at == next {
			if done, ok := heap.Pop(&c.works).(work); ok {
				done.end()
			}
		}

		if c.planAt == next {
			if err := c.plan(); err != nil {
				return nil, err
			}
		}
	}
	c.pass(max(c.now, config.Duration))
	return c.finish(), nil
}

func newCluster(config Config) *cluster {
	c := &cluster{
		config: config, policy: config.Policy.WithDefaults(), view: config.Cluster, begin: config.Cluster.Now, outageSince: never,
		places: make(map[string]int), result: &Result{Phases: []Phase{{What: []string{initialPhase}, Rest: NoRest}}},
	}
	c.view.Nodes, c.view.Shards = nil, slices.Clone(config.Cluster.Shards)
	for _, n := range config.Cluster.Nodes {
		c.join(n)
	}
	for _, s := range c.view.Shards {
		c.shards = append(c.shards, shard{bytes: config.ShardBytes})
		if m := s.Record.GetMove(); m != nil {
			c.moves = append(c.moves, time.UnixMilli(int64(m.GetUntilMs())+1))
		}
	}
	for i := range c.shards {
		c.serve(i)
	}
	c.recount()
	return c
}

func (c *cluster) join(n plan.Node) {
	n.Record = proto.CloneOf(n.Record)
	if c.measured {
		n.Load = &plan.NodeLoad{}
	}
	c.places[n.ID] = len(c.view.Nodes)
	c.view.Nodes = append(c.view.Nodes, n)
	c.nodes = append(c.nodes, host{up: n.Alive, since: n.Since})
}

// after schedules a callback to run once the given simulated time has passed.
func (c *cluster) after(d time.Duration, end func()) {
	c.order++
	heap.Push(&c.works, work{at: c.now + d, order: c.order, end: end})
}

// note records that the cluster has just changed, and schedules the next run of the planner.
func (c *cluster) note() {
	c.changed = c.now
	c.planAt = min(c.planAt, c.now+planPause)
}

// happen applies an event.
func (c *cluster) happen(h happening) {
	var names []string
	for _, i := range h.nodes {
		names = append(names, c.view.Nodes[i].Record.GetName())
	}
	for _, n := range h.join {
		c.join(n)
		names = append(names, n.Record.GetName())
	}

	c.recordEvent(h, names)
	switch h.Verb {
	case Kill, Revive:
		for _, i := range h.nodes {
			c.setNodeUp(i, h.Verb == Revive)
		}
		for i := range c.shards {
			c.serve(i)
		}

	case Drain:
		for _, i := range h.nodes {
			c.drain(i)
		}
	case Undrain:
		for _, i := range h.nodes {
			c.view.Nodes[i].Record.Drain = nil
		}

	case Grow:
		for range h.count {
			c.grow()
		}
	case Hot:
		c.heat(h.hot)
	case Pause, Resume:
		c.view.Paused = h.Verb == Pause
	case Prefer:
		c.view.PreferredRegions = h.regions
	case Join:
	}
	c.recount()
	c.note()
}

// hotWrites is the number of commands per second on a shard that a Hot event has selected. The other shards are idle.
const hotWrites = 5000

// heat gives the specified shards a high write load. It also makes all nodes report their load from now on, with CPU capacity to
// spare.
func (c *cluster) heat(hot []int) {
	c.measured = true
	for _, i := range hot {
		c.view.Shards[i].Load.Writes = hotWrites
	}
	for i := range c.view.Nodes {
		c.view.Nodes[i].Load = &plan.NodeLoad{Processor: 0.5}
	}
}

// busiest returns the node whose leaders handle the most writes, and the fraction of all writes that they handle.
func (c *cluster) busiest() (name string, part float64) {
	all, byNode := 0.0, make(map[string]float64)
	for _, s := range c.view.Shards {
		all += s.Load.Writes
		byNode[s.Record.GetLeaderNodeId()] += s.Load.Writes
	}
	for _, n := range c.view.Nodes {
		if writes := byNode[n.ID]; all > 0 && writes/all > part {
			name, part = n.Record.GetName(), writes/all
		}
	}
	return name, part
}

// setNodeUp stops or starts a node.
func (c *cluster) setNodeUp(i int, up bool) {
	n, seen := &c.nodes[i], &c.view.Nodes[i]
	n.up = up
	if up {
		if seen.Record.GetDeadSinceMs() != 0 {
			n.since = c.time()
		}
		seen.Alive, seen.Since = true, n.since
		return
	}
	n.deaths++
	death := n.deaths
	c.after(livenessTTL, func() {
		// A node that has joined since may have reallocated c.nodes, so the pointer n can be stale.
		if n := &c.nodes[i]; !n.up && n.deaths == death {
			c.view.Nodes[i].Alive, c.view.Nodes[i].Since = false, c.time()
			c.note()
		}
	})
}

// drain acts like the drain command, including its checks.
func (c *cluster) drain(i int) {
	n := c.view.Nodes[i]
	v := c.view
	v.Now = c.time()
	if err := plan.MayDrain(v, n.ID, false); err != nil {
		if plan.MayDrain(v, n.ID, true) != nil {
			c.remark("%s is not drained: %v", n.Record.GetName(), err)
			return
		}
		c.remark("the drain of %s requires --fewer-zones: %v", n.Record.GetName(), err)
	}
	n.Record.Drain = &internalv1.NodeDrain{SinceMs: uint64(c.time().UnixMilli())}
}

// grow adds an empty shard, with its first replica on the node that has the fewest.
func (c *cluster) grow() {
	best := -1
	for i, n := range c.view.Nodes {
		usable := n.Alive && c.usable(i)
		if usable && (best < 0 || c.tally.replicas[i] < c.tally.replicas[best]) {
			best = i
		}
	}
	if best < 0 {
		c.remark("a shard is not added: no node could have it")
		return
	}
	id := uint64(1)
	if len(c.view.Shards) > 0 {
		id = c.view.Shards[len(c.view.Shards)-1].ID + 1
	}
	c.view.Shards = append(c.view.Shards, plan.Shard{ID: id, Record: &internalv1.PlacementRecord{
		Replicas: []*internalv1.ReplicaRecord{{ReplicaId: 1, NodeId: c.view.Nodes[best].ID, State: first}}, NextReplicaId: 2,
	}})
	c.shards = append(c.shards, shard{})
	c.count(len(c.shards)-1, 1)
	c.serve(len(c.shards) - 1)
}

func (c *cluster) time() time.Time { return c.begin.Add(c.now) }

// plan runs the planner, and takes its steps.
func (c *cluster) plan() error {
	if c.config.Progress != nil {
		if err := c.config.Progress(c.now); err != nil {
			return err
		}
	}

	if len(c.view.Shards) > 0 && !c.quorate(c.view.Shards[0].Record) {
		c.planAt = never // stop planning until an event brings a node back
		c.outageSince = min(c.outageSince, c.now)
		return nil
	}

	c.endOutage()
	c.view.Now = c.time()
	steps := c.planner.Plan(c.view, c.policy)
	for _, step := range steps {
		c.take(step)
	}

	c.result.Steps += len(steps)
	c.result.Plans++
	c.planAt = c.nextTime()
	if len(steps) > 0 {
		c.note()
	}
	return nil
}

// nextTime returns when the next timeout expires. The planner must run at that time, because a timeout can lead to a step even if
// nothing else has changed.
func (c *cluster) nextTime() time.Duration {
	next := never
	at := func(t time.Time) {
		if d := t.Sub(c.begin); d > c.now {
			next = min(next, d)
		}
	}
	for _, n := range c.view.Nodes {
		switch ms := n.Record.GetDeadSinceMs(); {
		case n.Alive:
			at(n.Since.Add(c.policy.LeadAfter))
		case ms == 0:
			at(n.Since.Add(c.policy.DeadAfter))
		default:
			at(time.UnixMilli(int64(ms)).Add(c.policy.ReplaceAfter))
		}
	}
	for _, until := range c.moves {
		at(until)
	}
	return next
}

// take applies a step to the records.
func (c *cluster) take(step plan.Step) {
	switch step.Kind {
	case plan.KindDead:
		c.view.Nodes[c.places[step.Node]].Record.DeadSinceMs = uint64(c.time().UnixMilli())
	case plan.KindAlive:
		c.view.Nodes[c.places[step.Node]].Record.DeadSinceMs = 0
	case plan.KindPause:
		c.view.Paused, c.view.Lifted = true, false
	case plan.KindLevel:
		c.view.Level = step.Level
	case plan.KindAdd, plan.KindPromote, plan.KindRemove, plan.KindLead, plan.KindSettle:
		i, _ := slices.BinarySearchFunc(c.view.Shards, step.Shard, func(s plan.Shard, id uint64) int { return cmp.Compare(s.ID, id) })
		c.put(i, step.Placement(c.view.Shards[i].Record))
	}
}

// put replaces a shard's record, and starts the work that the new record requires.
func (c *cluster) put(i int, record *internalv1.PlacementRecord) {
	c.count(i, -1)
	c.view.Shards[i].Record = record
	c.count(i, 1)
	c.serve(i)
}

// serve simulates the agents for one shard. It starts the shard's next replica change unless that change is already in progress,
// and abandons a change that cannot continue.
func (c *cluster) serve(i int) {
	s := &c.shards[i]
	r := c.nextOf(c.view.Shards[i].Record)
	switch {
	case r == nil:
		s.works = false
		return
	case s.works && s.replica == r.GetReplicaId() && s.state == r.GetState():
		return
	}

	s.works, s.replica, s.state = true, r.GetReplicaId(), r.GetState()
	s.begun++
	begun, took := s.begun, changeTime
	if r.GetState() == adding || r.GetState() == catchingUp {
		took += c.copyTime(s)
	}

	c.after(took, func() {
		if s := &c.shards[i]; !s.works || s.begun != begun {
			return
		}
		if r.GetState() == adding || r.GetState() == catchingUp {
			c.came(c.shards[i].bytes)
		}
		c.shards[i].works = false
		c.put(i, plan.Finished(c.view.Shards[i].Record, r.GetReplicaId()))
		c.note()
	})
}

func (c *cluster) copyTime(s *shard) time.Duration {
	if s.bytes == 0 {
		return 0
	}
	return c.config.copyTime()
}

// nextOf returns the replica whose pending change can make progress now, or nil.
func (c *cluster) nextOf(record *internalv1.PlacementRecord) *internalv1.ReplicaRecord {
	var next *internalv1.ReplicaRecord
	for _, r := range record.GetReplicas() {
		if next == nil && r.GetState() != voter && r.GetState() != caughtUp && (r.GetState() == removing || c.runs(r)) {
			next = r
		}
	}
	if next != nil && next.GetState() != first && !c.quorate(record) {
		return nil
	}
	return next
}

// runs reports whether a replica's node is running.
func (c *cluster) runs(r *internalv1.ReplicaRecord) bool {
	i, ok := c.places[r.GetNodeId()]
	return ok && c.nodes[i].up
}

// voters returns how many of a shard's voters are running, and how many it has in total.
func (c *cluster) voters(record *internalv1.PlacementRecord) (living, all int) {
	for _, r := range record.GetReplicas() {
		if r.GetState() == voter || r.GetState() == first {
			all++
			if c.runs(r) {
				living++
			}
		}
	}
	return living, all
}

// quorate reports whether a shard's running voters are a quorum.
func (c *cluster) quorate(record *internalv1.PlacementRecord) bool {
	return quorum.Reached(c.voters(record))
}

// endOutage ends an outage of the system shard, if there was one, and adds a note about it to the result.
func (c *cluster) endOutage() {
	if c.outageSince < c.now {
		c.remark("placement stood still from %s to %s: the system shard had no quorum", timeText(c.outageSince), timeText(c.now))
	}
	c.outageSince = never
}

// remark adds a note to the result.
func (c *cluster) remark(format string, args ...any) {
	c.result.Notes = append(c.result.Notes, fmt.Sprintf(format, args...))
}

// recordEvent adds an event's description to the current phase.
func (c *cluster) recordEvent(h happening, names []string) {
	const namesMax = 5
	text := string(h.Verb)
	switch {
	case h.Verb == Grow:
		text = fmt.Sprintf("%d more shards", h.count)
	case h.Verb == Hot:
		text = fmt.Sprintf("%d hot shards", len(h.hot))
	case h.Verb == Prefer:
		text = "prefer " + cmp.Or(h.Which, "no region")
	case len(names) > namesMax:
		text += fmt.Sprintf(" %d nodes", len(names))
		if _, err := strconv.Atoi(h.Which); err != nil && h.Which != "" {
			text += " of " + h.Which
		}
	case len(names) > 0:
		text += " " + strings.Join(names, " ")
	}
	phase := &c.result.Phases[len(c.result.Phases)-1]
	phase.What = append(phase.What, text)
}
