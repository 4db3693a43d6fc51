package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/ops/node"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	tenant    = "shop"
	namespace = tenancy.DefaultNamespace

	// lastingTTL is the lease TTL of applications that keep running. It outlasts any election.
	lastingTTL = time.Minute
	// failingTTL is the lease TTL of applications that crash. It is short, so that the viewer does not wait long.
	failingTTL = 2 * time.Second
	// linksEvery is how often links on the screen are renewed. Their tokens last 15 minutes.
	linksEvery = 10 * time.Minute
)

// Config configures the demo's nodes, input and output.
type Config struct {
	// Node is the base configuration of all nodes. The demo gives each a name, a zone, free ports and a directory in DataDir.
	Node node.Config
	// Out receives all output.
	Out io.Writer
	// Size returns the size of the terminal. If it is nil, the demo appends plain text without pauses.
	Size func() (columns, rows int)
	// Color enables colored output.
	Color bool
	// Keys is the keyboard input. Enter advances the demo, and EOF stops it. If Keys is nil, the demo advances automatically.
	Keys io.Reader
}

// A Scene demonstrates one use case.
type Scene struct {
	// Title names it, and Sentence says what it shows.
	Title, Sentence string
	// Commands are the CLI equivalents of the scene's SDK calls.
	Commands []string

	// play runs the scene and returns a short summary for the last slide. ctx is cancelled when the next scene starts.
	play func(d *demo, ctx context.Context) (result string, err error)
}

// Scenes returns the scenes in their order.
func Scenes() []Scene {
	return []Scene{configScene(), discoveryScene(), electionScene(), scheduleScene(), queueScene(), lockScene()}
}

// A demo holds the state of one call to Run.
type demo struct {
	*stage

	cluster *cluster
	client  *flotilla.Client
	ns      *flotilla.Namespace
	shard   shards.ShardID

	// whole is the context of the entire demo. Scenes use it for the applications that they leave running for the console.
	whole   context.Context //nolint:containedctx // scenes have shorter ones
	fail    context.CancelCauseFunc
	running sync.WaitGroup
}

// Run plays the demo to its end, or until ctx ends. It returns when the nodes have stopped, so that their directories can be removed.
func Run(ctx context.Context, cfg Config) error {
	whole, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	d := &demo{
		stage:   &stage{screen: &screen{out: cfg.Out, size: cfg.Size, color: cfg.Color, fail: fail}},
		cluster: newCluster(cfg.Node, fail), whole: whole, fail: fail,
	}
	if cfg.Keys != nil {
		d.listen(cfg.Keys, fail)
	}
	fail(d.play(whole)) // keeps an earlier cause, if there is one
	err := context.Cause(whole)
	if d.screen.isTerminal() {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		d.screen.write(last, "\n")
	}
	if d.client != nil {
		_ = d.client.Close() // the error is irrelevant, because the cluster stops next
	}
	d.cluster.kill(d.cluster.members[:]...)
	d.running.Wait()
	if errors.Is(err, errKeysEnded) || errors.Is(err, context.Canceled) && ctx.Err() == nil {
		return nil
	}
	return err
}

func (d *demo) play(ctx context.Context) error {
	if err := d.begin(ctx); err != nil {
		return err
	}
	scenes := Scenes()
	if err := d.offerLinks(ctx, "starts with "+strings.ToLower(scenes[0].Title)); err != nil {
		return err
	}
	var results []string
	for i, scene := range scenes {
		next := "shows the summary"
		if i+1 < len(scenes) {
			next = "continues with " + strings.ToLower(scenes[i+1].Title)
		}
		d.open(ctx, heading(scene.Title, i, len(scenes)), scene.Sentence, scene.Commands)
		playing, over := context.WithCancel(ctx)
		result, err := scene.play(d, playing)
		if err == nil {
			err = d.ask(ctx, next, nil)
		}
		over()
		if err != nil {
			return fmt.Errorf("%s: %w", strings.ToLower(scene.Title), err)
		}
		results = append(results, good.of("✓ ")+fit(scene.Title, 28)+result)
	}
	d.open(ctx, heading("That was Flotilla", len(scenes), len(scenes)), "To run your own node with persistent data: "+accent.of("flotilla dev"), nil)
	d.picture = func() []string { return results }
	return d.offerLinks(ctx, "stops the nodes and removes their data")
}

// heading is the first line of a slide, with a dot for each scene. at is -1 before the first one.
func heading(title string, at, scenes int) string {
	dots := slices.Repeat([]string{faint.of("○")}, scenes)
	for i := range min(at+1, scenes) {
		if dots[i] = good.of("●"); i == at {
			dots[i] = accent.of("●")
		}
	}
	right := faint.of("flotilla demo  ") + strings.Join(dots, " ")
	return fit(strong.of("%s", title), pictureColumns-width(right)) + right
}

// begin shows the shards being replicated to all nodes, and creates the tenant.
func (d *demo) begin(ctx context.Context) error {
	d.open(ctx, heading("A three-node cluster", -1, len(Scenes())), "Three nodes start in this process, each with a replica of every shard.", nil)
	var seen view
	d.picture = func() []string {
		var boxes [][]string
		for i, m := range d.cluster.members {
			frame, state := faint, "starting"
			votes, of := seen.voters(i)
			if of > 0 {
				frame, state = busy, fmt.Sprintf("has %d of %d shards", votes, of)
			}
			if of > 0 && votes == of {
				frame = good
			}
			boxes = append(boxes, box(frame, thirdColumns, m.title(), state, bar(frame, votes, of, thirdColumns-4)))
		}
		return beside(2, boxes...)
	}
	first := d.cluster.members[0]
	d.cluster.start(ctx, first, nil)
	if err := d.until(ctx, "the first node is ready", func() (bool, error) { return first.serving.Load() != nil, nil }); err != nil {
		return err
	}
	for _, m := range d.cluster.members[1:] {
		d.cluster.start(ctx, m, first)
	}
	var ready [Nodes]bool
	err := d.until(ctx, "all nodes have all shards", func() (bool, error) {
		seen = d.cluster.look(ctx)
		for i, m := range d.cluster.members {
			if votes, of := seen.voters(i); !ready[i] && of > 0 && votes == of {
				ready[i] = true
				if !d.screen.isTerminal() {
					d.confirm(ctx, "%s is up.", m.cfg.Name)
				}
			}
		}
		return !slices.Contains(ready[:], false), nil
	})
	if err != nil {
		return err
	}
	return d.connect(ctx)
}

// connect creates the tenant with a few keys, and the client that the scenes use.
func (d *demo) connect(ctx context.Context) error {
	if err := d.cluster.signIn(); err != nil {
		return err
	}
	key, shard, err := d.cluster.createTenant(ctx)
	if err != nil {
		return err
	}
	// Another process may take a killed node's port, so the client uses only the node that is never killed.
	if d.client, err = flotilla.New(flotilla.Config{URL: d.cluster.apiURL, APIKey: key, Timeout: patience}); err != nil {
		return err
	}
	d.ns, d.shard = d.client.Namespace(namespace), shard
	_, err = d.ns.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{
		flotilla.OpPut("flags/new-checkout", []byte("on"), nil),
		flotilla.OpPut("flags/gift-wrap", []byte("off"), nil),
		flotilla.OpPut("stores/berlin", []byte(`{"currency":"EUR","opens":"09:00"}`), nil),
		flotilla.OpPut("stores/tokyo", []byte(`{"currency":"JPY","opens":"10:00"}`), nil),
	}})
	if err != nil {
		return err
	}
	return d.chooseLeaders(ctx)
}

// chooseLeaders keeps the console's node from leading the namespace's shard. It retries until all nodes are eligible to lead.
func (d *demo) chooseLeaders(ctx context.Context) error {
	var refusal error
	err := d.until(ctx, "the leaders are elected", func() (bool, error) {
		refusal = d.cluster.steer(ctx, d.shard)
		return refusal == nil, nil
	})
	return errors.Join(err, refusal)
}

// offerLinks adds links to the console to the picture, and keeps them fresh until Enter is pressed.
func (d *demo) offerLinks(ctx context.Context, next string) error {
	links, err := d.links(ctx)
	if err != nil {
		return err
	}
	above, made := d.picture, time.Now()
	d.picture = func() []string { return slices.Concat(above(), []string{""}, links) }
	if !d.screen.isTerminal() || d.enter == nil { // in an interactive run, the links stay until Enter is pressed
		d.show(ctx)
	}
	return d.ask(ctx, next, func() {
		if time.Since(made) > linksEvery {
			if fresh, err := d.links(ctx); err == nil { // after an error, the old links stay valid for a few more minutes
				links, made = fresh, time.Now()
			}
		}
	})
}

// links returns the lines with the console links, which contain sign-in tokens.
func (d *demo) links(ctx context.Context) ([]string, error) {
	token, _, err := d.client.Token(ctx, nil)
	if err != nil {
		return nil, fmt.Errorf("get a token for the console: %w", err)
	}
	operator, err := d.cluster.admin.ExchangeToken(ctx, &adminv1.ExchangeTokenRequest{})
	if err != nil {
		return nil, fmt.Errorf("get a token for the operators' console: %w", err)
	}
	return []string{
		strong.of("Tenant console") + faint.of(": keys, queues, locks, services"),
		accent.of("%s/console/", d.cluster.apiURL) + faint.of("#token=%s", token),
		"",
		strong.of("Operator console") + faint.of(": nodes, shards, tenants"),
		accent.of("%s/console/", d.cluster.opsURL) + faint.of("#token=%s", operator.GetToken()),
	}, nil
}

// spawn runs a scene's application in the background until the demo ends. If it fails, so does the demo.
func (d *demo) spawn(name string, run func(context.Context) error) {
	d.running.Go(func() {
		if err := run(d.whole); err != nil {
			d.fail(fmt.Errorf("%s: %w", name, err))
		}
	})
}

// isClosed reports whether a channel is closed, without waiting.
func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
