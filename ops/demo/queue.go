package demo

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards"
)

func queueScene() Scene {
	return Scene{
		Title:    "Queue",
		Sentence: "Workers drain a queue while the leader is killed. No message is lost.",
		Commands: []string{
			"flotilla queue consume mails -- ./send-mail",
			"flotilla queue stats mails --watch",
			"flotilla placement explain " + tenant + "/" + namespace,
		},
		play: (*demo).playQueue,
	}
}

const (
	mailsQueue = "mails"
	// sentPrefix has a key for each mail, which counts how often it was processed.
	sentPrefix = "mails/sent/"

	mails       = 144
	mailsPerRow = 72
	// badMail has an invalid address, so every attempt fails.
	badMail     = 17
	mailWorkers = 3
	// The leader is killed after killAfter mails. Workers that reach holdAfter wait for the kill, so that work remains however fast they are.
	killAfter = 48
	holdAfter = 96
	// mailTakes is the simulated processing time per mail on a terminal.
	mailTakes = 110 * time.Millisecond
	// paceEvery is the time that a column of the sparkline stands for.
	paceEvery = 160 * time.Millisecond
)

// A tally counts the mails by their result, from the keys that the workers wrote and from the queue of dead letters.
type tally struct {
	// marks has a character for each mail.
	marks                   []rune
	once, twice, dead, open int
}

const (
	markOnce  = '■'
	markTwice = '2'
	markDead  = '✗'
	markOpen  = '·'
)

func mailName(i int) string { return fmt.Sprintf("%03d", i+1) }

// count classifies each mail. done holds each mail's completion count as a decimal string, and dead lists the dead letters.
func count(done map[string]string, dead []string) tally {
	var t tally
	for i := range mails {
		times, isDead := done[mailName(i)], slices.Contains(dead, mailName(i))
		switch {
		case times == "" && isDead:
			t.marks, t.dead = append(t.marks, markDead), t.dead+1
		case times == "":
			t.marks, t.open = append(t.marks, markOpen), t.open+1
		case times == "1" && !isDead:
			t.marks, t.once = append(t.marks, markOnce), t.once+1
		default:
			t.marks, t.twice = append(t.marks, markTwice), t.twice+1
		}
	}
	return t
}

// queueState is what the scene draws.
type queueState struct {
	members [Nodes]*member
	shard   shards.ShardID
	nodes   func() view
	tally   func() tally
	// down is the node that was killed, until it is started again.
	down *member
	// final is the tally once the queue is empty. Any mail that is still unfinished then has been lost.
	final *tally
	// pace counts the mails completed in each paceEvery interval since began, and paced is their sum.
	pace  []int
	paced int
	began time.Time
}

func (d *demo) playQueue(ctx context.Context) (string, error) {
	queue := d.ns.Queue(mailsQueue)
	if err := sendMails(ctx, queue); err != nil {
		return "", err
	}
	s := &queueState{
		members: d.cluster.members, shard: d.shard, tally: follow(ctx, &d.running, d.countMails),
		nodes: follow(ctx, &d.running, func(ctx context.Context) (view, error) { return d.cluster.look(ctx), nil }),
	}
	d.picture = s.draw
	if _, err := d.leaderToKill(ctx); err != nil {
		return "", err
	}
	d.say(ctx, "Three workers record and acknowledge each email in one transaction.")
	killed := make(chan struct{})
	s.began = time.Now()
	d.startMailWorkers(queue, killed)
	if err := d.until(ctx, "the workers have started", func() (bool, error) { return s.measure().once >= killAfter, nil }); err != nil {
		return "", err
	}

	victim, err := d.leaderToKill(ctx)
	if err != nil {
		return "", err
	}
	s.down = d.cluster.members[victim]
	killedAt := time.Now()
	d.cluster.kill(s.down)
	close(killed)
	d.alarm(ctx, "%s is killed without a handover, and its connections drop.", s.down.cfg.Name)
	if err := d.until(ctx, "the node is gone", func() (bool, error) { return s.nodes()[victim] == nil, nil }); err != nil {
		return "", err
	}
	if !d.screen.isTerminal() { // a terminal shows the election as it happens
		d.show(ctx)
	}
	successor := -1
	err = d.until(ctx, "another node leads", func() (bool, error) {
		s.measure()
		successor = s.nodes().leader(d.shard)
		return successor >= 0, nil
	})
	if err != nil {
		return "", err
	}
	d.say(ctx, "The other two elect %s after %.1f s. The workers resume automatically.", d.cluster.members[successor].cfg.Name, time.Since(killedAt).Seconds())

	if err := d.awaitEmpty(ctx, s, queue); err != nil {
		return "", err
	}
	if s.final.open > 0 || s.final.twice > 0 {
		return "", fmt.Errorf("of %d emails, %d were lost and %d were processed twice", mails, s.final.open, s.final.twice)
	}
	d.confirm(ctx, "%d emails were done exactly once. %d had a bad address: a dead letter.", s.final.once, s.final.dead)
	d.show(ctx)
	result := fmt.Sprintf("%s killed: %d lost, %d done twice", s.down.cfg.Name, s.final.open, s.final.twice)
	if d.enter != nil {
		if err := d.ask(ctx, "starts "+s.down.cfg.Name+" again", nil); err != nil {
			return "", err
		}
	}
	return result, d.bringBack(ctx, s, victim, successor)
}

func sendMails(ctx context.Context, queue *flotilla.Queue) error {
	if err := queue.Set(ctx, flotilla.QueueSettings{DeliveriesMax: 10, DeadLetterQueue: mailsQueue + "/dead"}); err != nil {
		return err
	}
	messages := make([]flotilla.NewMessage, mails)
	for i := range messages {
		to := "customer-" + mailName(i) + "@example.com"
		if i == badMail {
			to = "nobody"
		}
		messages[i].Body, messages[i].Attributes = []byte(to), map[string]string{"mail": mailName(i)}
	}
	for part := range slices.Chunk(messages, mailsPerRow) {
		if _, err := queue.SendAll(ctx, part...); err != nil {
			return err
		}
	}
	return nil
}

// leaderToKill returns the index of the node that leads the namespace's shard. If an election or the user has made the
// console's node the leader, it first transfers leadership to another node.
func (d *demo) leaderToKill(ctx context.Context) (leader int, err error) {
	steered := false
	err = d.until(ctx, "the leader is not the console's node", func() (bool, error) {
		leader = d.cluster.look(ctx).leader(d.shard)
		if leader == consoleNode && !steered {
			steered = true
			d.say(ctx, "%s must stay up to serve the console, so it transfers leadership first.", d.cluster.members[leader].cfg.Name)
			return false, d.chooseLeaders(ctx)
		}
		return leader >= 0 && leader != consoleNode, nil
	})
	return leader, err
}

func (d *demo) startMailWorkers(queue *flotilla.Queue, killed <-chan struct{}) {
	var begun atomic.Int64
	send := func(ctx context.Context, m *flotilla.Message) error {
		if !strings.Contains(string(m.Body), "@") {
			return flotilla.Permanent(fmt.Errorf("%q is not an address", m.Body))
		}
		if begun.Add(1) > holdAfter {
			select {
			case <-killed:
			case <-ctx.Done():
			}
		}
		if d.screen.isTerminal() {
			pacing.Sleep(ctx, mailTakes)
		}
		_, err := d.ns.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{flotilla.OpAdd(sentPrefix+m.Attributes["mail"], 1, nil), flotilla.OpAck(m)}})
		return err
	}
	for i := range mailWorkers {
		d.spawn(fmt.Sprintf("mailer-%d", i+1), func(ctx context.Context) error {
			return queue.Consume(ctx, send, &flotilla.ConsumeOptions{Concurrency: 1, Visibility: 5 * time.Second, Grace: time.Millisecond, OnError: ignoreFailure})
		})
	}
}

// ignoreFailure keeps log lines out of the picture. Handlers fail whenever the demo kills their worker or node.
func ignoreFailure(*flotilla.Message, error) {}

// countMails reads the result of each mail from the cluster.
func (d *demo) countMails(ctx context.Context) (tally, error) {
	done := make(map[string]string)
	for kv, err := range d.ns.KV.Range(ctx, flotilla.Prefix(sentPrefix), nil) {
		if err != nil {
			return tally{}, err
		}
		done[strings.TrimPrefix(kv.Key, sentPrefix)] = string(kv.Value)
	}
	letters, err := d.ns.Queue(mailsQueue+"/dead").Peek(ctx, 100)
	if err != nil {
		return tally{}, err
	}
	var dead []string
	for _, letter := range letters {
		dead = append(dead, letter.Attributes["mail"])
	}
	return count(done, dead), nil
}

// awaitEmpty waits until the queue has no more mails, and counts them then.
func (d *demo) awaitEmpty(ctx context.Context, s *queueState, queue *flotilla.Queue) error {
	asking, stop := context.WithCancel(ctx)
	defer stop()
	info := follow(asking, &d.running, queue.Info)
	err := d.until(ctx, "the queue is empty", func() (bool, error) {
		s.measure()
		now := info()
		return now != nil && now.Ready+now.InFlight+now.Delayed == 0, nil
	})
	if err != nil {
		return err
	}
	final, err := d.countMails(ctx)
	s.final = &final
	return err
}

// bringBack restarts the killed node and waits until it has caught up.
func (d *demo) bringBack(ctx context.Context, s *queueState, victim, witness int) error {
	m := s.down
	s.down = nil
	missed, _ := s.nodes().replica(witness, d.shard)
	d.cluster.start(ctx, m, s.members[consoleNode])
	d.say(ctx, "%s restarts from its disk.", m.cfg.Name)
	err := d.until(ctx, m.cfg.Name+" has caught up", func() (bool, error) {
		seen := s.nodes()
		r, ok := seen.replica(victim, d.shard)
		return ok && r.Applied >= missed.Applied && seen.leader(d.shard) >= 0, nil
	})
	if err != nil {
		return err
	}
	d.confirm(ctx, "%s has caught up with the log. There are three replicas again.", m.cfg.Name)
	d.show(ctx)
	return nil
}

// measure adds the mails completed since the last call to the sparkline.
func (s *queueState) measure() tally {
	t := s.tally()
	for len(s.pace) <= int(time.Since(s.began)/paceEvery) {
		s.pace = append(s.pace, 0)
	}
	s.pace[len(s.pace)-1] += t.once - s.paced
	s.paced = t.once
	return t
}

func (s *queueState) draw() []string {
	seen := s.nodes()
	var boxes [][]string
	for i := range s.members {
		boxes = append(boxes, s.drawNode(seen, i))
	}
	t, open := s.tally(), "waiting"
	if s.final != nil {
		t, open = *s.final, "lost"
	}
	var rows []string
	for marks := range slices.Chunk(t.marks, mailsPerRow) {
		var row strings.Builder
		for _, mark := range marks {
			row.WriteString(map[rune]style{markOnce: good, markTwice: bad, markDead: bad, markOpen: faint}[mark].of("%c", mark))
		}
		rows = append(rows, row.String())
	}
	const paceLabel = "rate "
	rows = append(padded(rows, mails/mailsPerRow),
		fmt.Sprintf("%s %3d done once    %s %d dead letter    %s %3d %-7s    %d done twice",
			good.of("%c", markOnce), t.once, bad.of("%c", markDead), t.dead, faint.of("%c", markOpen), t.open, open, t.twice),
		"", faint.of(paceLabel)+sparkline(s.pace[max(0, len(s.pace)-mailsPerRow+len(paceLabel)):]))
	return slices.Concat(beside(2, boxes...), box(accent, pictureColumns, "queue "+mailsQueue, rows...))
}

// drawNode draws the status of a node's replica of the namespace's shard.
func (s *queueState) drawNode(seen view, i int) []string {
	m := s.members[i]
	r, answers := seen.replica(i, s.shard)
	switch {
	case m == s.down:
		return box(bad, thirdColumns, m.title(), bad.of("✗ KILLED"), "")
	case !answers:
		return box(faint, thirdColumns, m.title(), "no response yet", "")
	}
	frame, role := busy, busy.of("? has no leader")
	for j, other := range seen {
		switch {
		case other == nil || other.NodeID != r.LeaderNode:
		case i == j:
			frame, role = good, good.of("● LEADS shard %d", s.shard)
		default:
			frame, role = faint, "○ follows "+other.Name
		}
	}
	return box(frame, thirdColumns, m.title(), role, faint.of("term %d, entry %d", r.Term, r.Applied))
}
