package flotilla_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// TestSharedScenarios runs the scenarios that all SDKs must pass. See sdk/scenarios.
func TestSharedScenarios(t *testing.T) {
	t.Parallel()
	runScenarios(t, "../scenarios/*.txt", func(_ *testing.T, name string) scenarioStep {
		return (&typist{ns: wholeNamespace("shared-" + name), held: make(map[string]any)}).do
	})
}

// A scenarioStep executes a line of a scenario and returns its output.
type scenarioStep func(ctx context.Context, line string) []string

func runScenarios(t *testing.T, pattern string, begin func(t *testing.T, name string) scenarioStep) {
	t.Helper()
	files, err := filepath.Glob(pattern)
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, path := range files {
		name := strings.TrimSuffix(filepath.Base(path), ".txt")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(path)
			require.NoError(t, err)
			step := begin(t, name)
			lines := strings.Split(string(text), "\n")
			for i := 0; i < len(lines); i++ {
				if lines[i] == "" || strings.HasPrefix(lines[i], "#") {
					continue
				}
				at := i
				var wanted []string
				for ; i+1 < len(lines) && strings.HasPrefix(lines[i+1], "="); i++ {
					wanted = append(wanted, strings.TrimSpace(lines[i+1][1:]))
				}
				require.Equal(t, wanted, step(t.Context(), lines[at]), "%s:%d: %s", path, at+1, lines[at])
			}
		})
	}
}

// A typist executes the lines of a scenario file as SDK calls on one namespace.
type typist struct {
	ns *flotilla.Namespace
	// held stores the lease, lock, leadership, message or registration that a scenario line creates. If the line ends in "as NAME", later
	// lines can refer to the object by that name.
	held map[string]any
}

// do executes a line and returns its output.
func (t *typist) do(ctx context.Context, line string) []string {
	var words []string
	options := make(map[string]string)
	fields := strings.Fields(line)
	for i := 0; i < len(fields); i++ {
		name, value, found := strings.Cut(fields[i], "=")
		switch {
		case fields[i] == "as":
			i++
			options["as"] = fields[i]
		case found && slices.Contains([]string{
			"if", "at", "start", "end", "limit", "from", "count", "ttl", "lease", "fence", "permits",
			"dedup", "priority", "group", "delay", "every", "type", "expect", "version", "zone", "unique", "until",
		}, name):
			options[name] = value
		default:
			words = append(words, fields[i])
		}
	}
	for len(words) < 5 {
		words = append(words, "")
	}
	return scenarioResult(t.call(ctx, words, options))
}

func scenarioResult(lines []string, err error) []string {
	if e, ok := errors.AsType[*flotilla.Error](err); ok {
		return []string{"error " + strings.TrimPrefix(e.Reason.String(), "REASON_")}
	}
	if err != nil {
		return []string{err.Error()}
	}
	return lines
}

func (t *typist) call(ctx context.Context, words []string, options map[string]string) ([]string, error) {
	number := func(name string) uint64 {
		n, _ := strconv.ParseUint(options[name], 10, 64)
		return n
	}
	one := func(format string, args ...any) []string { return []string{fmt.Sprintf(format, args...)} }
	done := one("done")
	var fence *flotilla.Fence
	switch held := t.held[options["fence"]].(type) {
	case *flotilla.Lock:
		fence = held.Fence()
	case *flotilla.Leadership:
		fence = held.Fence()
	}
	ns, key, value := t.ns, words[1], words[2]
	ttl := time.Duration(number("ttl")) * time.Second
	switch words[0] {
	case "put":
		put := &flotilla.PutOptions{IfAbsent: options["if"] == "absent", IfExists: options["if"] == "exists", IfRevision: number("if"), Fence: fence, TTL: ttl}
		if lease, ok := t.held[options["lease"]].(*flotilla.Lease); ok {
			put.Lease = lease.ID()
		}
		return revisionLine(ns.KV.Put(ctx, key, []byte(value), put))
	case "setttl":
		return revisionLine(ns.KV.SetTTL(ctx, key, ttl, nil))
	case "removettl":
		return revisionLine(ns.KV.RemoveTTL(ctx, key, nil))
	case "getttl", "extend":
		return t.readTTL(ctx, words[0], key, ttl)
	case "putjson", "getjson", "updatejson":
		return t.typed(ctx, words, ttl)
	case "number":
		return t.compareNumber(ctx, words)
	case "limiter", "take", "tokens", "refund", "refill", "guarded":
		return t.rateLimit(ctx, words, options["as"])
	case "add":
		delta, _ := strconv.ParseInt(value, 10, 64)
		result, err := ns.KV.Add(ctx, key, delta, &flotilla.AddOptions{IfExists: options["if"] == "exists", Fence: fence, TTL: ttl})
		if err != nil {
			return nil, err
		}
		return one("%d at revision %d", result.Value, result.Revision), nil
	case "get":
		kv, err := ns.KV.Get(ctx, key, &flotilla.GetOptions{Revision: number("at")})
		if errors.Is(err, flotilla.ErrKeyNotFound) {
			return one("nothing"), nil
		}
		if err != nil {
			return nil, err
		}
		return one("%s at revision %d, version %d", kv.Value, kv.ModRevision, kv.Version), nil
	case "ttl":
		kv, err := ns.KV.Get(ctx, key, nil)
		if err != nil || kv.Lease == 0 {
			return one("none"), err
		}
		lease, err := ns.Leases.Get(ctx, kv.Lease, nil)
		if err != nil {
			return nil, err
		}
		return one("%.0f", lease.GrantedTTL.Seconds()), nil
	case "range":
		var lines []string
		keys := flotilla.KeyRange{Prefix: key, Start: options["start"], End: options["end"]}
		for kv, err := range ns.KV.Range(ctx, keys, &flotilla.RangeOptions{Limit: number("limit"), Descending: value == "descending"}) {
			if err != nil {
				return nil, err
			}
			lines = append(lines, kv.Key+" "+string(kv.Value))
		}
		return lines, nil
	case "count":
		n, err := ns.KV.Count(ctx, flotilla.Prefix(key), nil)
		return one("%d", n), err
	case "swap":
		result, err := ns.KV.Txn(ctx, flotilla.Txn{
			If:   []flotilla.Condition{flotilla.IfValue(key, flotilla.Equal, []byte(value))},
			Then: []flotilla.Op{flotilla.OpPut(key, []byte(words[3]), nil)},
		})
		if err != nil || !result.Succeeded {
			return one("not done"), err
		}
		return done, nil
	case "claim":
		result, err := ns.KV.Txn(ctx, flotilla.Txn{
			If: []flotilla.Condition{flotilla.IfAbsent(key)}, Then: []flotilla.Op{flotilla.OpPut(key, []byte(value), &flotilla.PutOptions{TTL: ttl})}, Else: []flotilla.Op{flotilla.OpGet(key)},
		})
		if err != nil || result.Succeeded {
			return done, err
		}
		return one("%s", result.Results[0].KV.Value), nil
	case "delete":
		result, err := ns.KV.Delete(ctx, key, &flotilla.DeleteOptions{IfRevision: number("if")})
		if err != nil {
			return nil, err
		}
		return one("%d removed", result.Deleted), nil
	case "remove":
		result, err := ns.KV.DeleteRange(ctx, flotilla.Prefix(key), nil)
		if err != nil {
			return nil, err
		}
		return one("%d removed", result.Deleted), nil
	case "watch":
		var lines []string
		for event, err := range ns.KV.Watch(ctx, flotilla.Prefix(key), &flotilla.WatchOptions{From: number("from")}) {
			if err != nil {
				return nil, err
			}
			switch {
			case event.Expired:
				lines = append(lines, "expire "+event.KV.Key)
			case event.Deleted:
				lines = append(lines, "delete "+event.KV.Key)
			default:
				lines = append(lines, "put "+event.KV.Key+" "+string(event.KV.Value))
			}
			if uint64(len(lines)) == number("count") {
				break
			}
		}
		return lines, nil
	case "compact":
		revision, _ := strconv.ParseUint(key, 10, 64)
		return done, ns.KV.Compact(ctx, revision)
	default:
		return t.hold(ctx, words, options, one)
	}
}

// hold executes the scenario commands for leases, locks and elections. It passes other commands to the deliver method.
func (t *typist) hold(ctx context.Context, words []string, options map[string]string, one func(string, ...any) []string) ([]string, error) {
	done := one("done")
	ns, name, value := t.ns, words[1], words[2]
	keep := func(held any, told string, err error) ([]string, error) {
		if err == nil {
			t.held[options["as"]] = held
		}
		return one("%s", told), err
	}
	switch words[0] {
	case "lease":
		seconds, _ := strconv.Atoi(name)
		lease, err := ns.Leases.Hold(ctx, time.Duration(seconds)*time.Second, nil)
		return keep(lease, "done", err)
	case "lock":
		lease, _ := t.held[options["lease"]].(*flotilla.Lease)
		lock, err := ns.Locks.Acquire(ctx, name, &flotilla.AcquireOptions{Lease: lease})
		return keep(lock, "held", err)
	case "trylock":
		permits, _ := strconv.Atoi(options["permits"])
		lock, err := ns.Locks.TryAcquire(ctx, name, &flotilla.AcquireOptions{Shared: value == "shared", Permits: permits})
		return keep(lock, "held", err)
	case "line":
		taken := make(chan func() ([]string, error), 1)
		t.held[options["as"]] = taken
		go func() {
			lock, err := ns.Locks.Acquire(ctx, name, nil)
			taken <- func() ([]string, error) { return keep(lock, "held", err) }
		}()
		for {
			if info, err := ns.Locks.Get(ctx, name); err != nil || info.WaiterCount > 0 {
				return one("waits"), err
			}
		}
	case "got":
		options["as"] = name
		return (<-t.held[name].(chan func() ([]string, error)))() //nolint:forcetypeassert,errcheck // the scenario stored this type
	case "holders":
		info, err := ns.Locks.Get(ctx, name)
		if info == nil {
			info = &flotilla.LockInfo{}
		}
		return one("%d hold, %d wait", info.HolderCount, info.WaiterCount), err
	case "force":
		out, err := ns.Locks.ForceRelease(ctx, name, nil)
		return one("%d put out", len(out)), err
	case "lost":
		lock := t.held[name].(*flotilla.Lock) //nolint:forcetypeassert,errcheck // the scenario stored this type
		<-lock.Lost()
		lost, _ := errors.AsType[*flotilla.Error](lock.Err())
		return one("%s", strings.TrimPrefix(lost.Reason.String(), "REASON_")), nil
	case "campaign":
		leadership, err := ns.Elections.Campaign(ctx, name, []byte(value), nil)
		return keep(leadership, "leads", err)
	case "trycampaign":
		leadership, err := ns.Elections.TryCampaign(ctx, name, []byte(value), nil)
		return keep(leadership, "leads", err)
	case "proclaim":
		return done, t.held[name].(*flotilla.Leadership).Proclaim(ctx, []byte(value)) //nolint:forcetypeassert,errcheck // the scenario stored this type
	case "leader":
		leader, err := ns.Elections.Leader(ctx, name)
		if leader.Token == 0 {
			return one("nobody"), err
		}
		return one("%s", leader.Value), err
	case "keysof":
		info, err := ns.Leases.Get(ctx, t.held[name].(*flotilla.Lease).ID(), &flotilla.GetLeaseOptions{Keys: true}) //nolint:forcetypeassert,errcheck // the scenario stored this type
		if err != nil {
			return nil, err
		}
		return one("%s", strings.Join(info.Keys, " ")), nil
	case "leases":
		count := 0
		for _, err := range ns.Leases.List(ctx) {
			if err != nil {
				return nil, err
			}
			count++
		}
		return one("%d", count), nil
	case "loseleases":
		for id, err := range ns.Leases.List(ctx) {
			if err == nil {
				_, err = ns.Leases.Revoke(ctx, id)
			}
			if err != nil {
				return nil, err
			}
		}
		return done, nil
	case "release":
		switch held := t.held[name].(type) {
		case *flotilla.Lease:
			return done, held.Revoke(ctx)
		case *flotilla.Lock:
			return done, held.Release(ctx)
		case *flotilla.Leadership:
			return done, held.Resign(ctx)
		case *flotilla.Registration:
			return done, held.Deregister(ctx)
		}
	}
	return t.deliver(ctx, words, options, one, keep)
}

// deliver executes commands for queues, schedules, services, documents and work groups.
func (t *typist) deliver(
	ctx context.Context, words []string, options map[string]string, one func(string, ...any) []string, keep func(any, string, error) ([]string, error),
) ([]string, error) {
	done := one("done")
	ns, name, value := t.ns, words[1], words[2]
	switch words[0] {
	case "send":
		priority, _ := strconv.Atoi(options["priority"])
		delay, _ := strconv.Atoi(options["delay"])
		sent, err := ns.Queue(name).Send(ctx, []byte(value), &flotilla.SendOptions{
			DedupID: options["dedup"], Priority: priority, Group: options["group"], Delay: time.Duration(delay) * time.Second,
			UniqueKey: options["unique"], UniqueUntil: map[string]flotilla.UniqueUntil{"begun": flotilla.UntilBegun, "done": flotilla.UntilDone}[options["until"]],
		})
		if err != nil {
			return nil, err
		}
		if sent.Duplicate {
			return one("duplicate"), nil
		}
		return keep(sent.ID, "sent", nil)
	case "receive":
		messages, err := ns.Queue(name).TryReceive(ctx, nil)
		if err != nil || len(messages) == 0 {
			return one("nothing"), err
		}
		return keep(messages[0], fmt.Sprintf("%s, delivery %d", messages[0].Body, messages[0].Deliveries), nil)
	case "ack":
		return done, t.held[name].(*flotilla.Message).Ack(ctx) //nolint:forcetypeassert,errcheck // the scenario stored this type
	case "nack":
		return done, t.held[name].(*flotilla.Message).Nack(ctx, 0) //nolint:forcetypeassert,errcheck // the scenario stored this type
	case "sendall":
		sent, err := ns.Queue(name).SendAll(ctx, flotilla.NewMessage{Body: []byte(value)}, flotilla.NewMessage{Body: []byte(words[3])})
		return one("%d sent", len(sent)), err
	case "peek":
		messages, err := ns.Queue(name).Peek(ctx, 0)
		var lines []string
		for _, m := range messages {
			lines = append(lines, string(m.Body))
		}
		return lines, err
	case "stats":
		info, err := ns.Queue(name).Info(ctx)
		if err != nil {
			return nil, err
		}
		return one("%d ready, %d in flight, %d delayed", info.Ready, info.InFlight, info.Delayed), nil
	case "purge":
		count, err := ns.Queue(name).Purge(ctx)
		return one("%d removed", count), err
	case "fifo":
		return done, ns.Queue(name).Set(ctx, flotilla.QueueSettings{FIFO: true})
	case "finish":
		message := t.held[name].(*flotilla.Message) //nolint:forcetypeassert,errcheck // the scenario stored this type
		_, err := ns.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{
			flotilla.OpAck(message), flotilla.OpPut(value, message.Body, nil), flotilla.OpSend(value, message.Body, nil),
		}})
		return done, err
	case "deadafter":
		deliveries, _ := strconv.Atoi(value)
		return done, ns.Queue(name).Set(ctx, flotilla.QueueSettings{DeliveriesMax: deliveries, DeadLetterQueue: words[3]})
	case "redrive":
		moved, err := ns.Queue(name).Redrive(ctx, "")
		return one("%d moved", moved), err
	case "schedule":
		every, _ := time.ParseDuration(options["every"])
		_, err := ns.Schedules.Put(ctx, flotilla.Schedule{Name: name, Every: every, Queue: value, Body: []byte(words[3])})
		return done, err
	case "run":
		_, err := ns.Schedules.Run(ctx, name)
		return done, err
	case "unschedule":
		_, err := ns.Schedules.Delete(ctx, name)
		return done, err
	case "pause":
		return done, ns.Schedules.Pause(ctx, name)
	case "resume":
		return done, ns.Schedules.Resume(ctx, name)
	case "register":
		port, _ := strconv.Atoi(words[3])
		registration, err := ns.Registry.Register(ctx, flotilla.Instance{Service: name, Address: value, Port: port, Zone: options["zone"]}, nil)
		return keep(registration, "done", err)
	case "health":
		return done, t.held[name].(*flotilla.Registration).SetHealth(ctx, flotilla.HealthCritical, "") //nolint:forcetypeassert,errcheck // the scenario stored this type
	case "resolve":
		instances, err := ns.Registry.Resolve(ctx, name, &flotilla.ResolveOptions{Healthy: value == "healthy", Zone: options["zone"]})
		return instanceLines(instances), err
	case "found":
		for instances, err := range ns.Registry.Watch(ctx, name) {
			if err != nil || len(instances) > 0 {
				return instanceLines(instances), err
			}
		}
	case "publish":
		publish := &flotilla.PublishOptions{ContentType: options["type"]}
		if expected, err := strconv.ParseUint(options["expect"], 10, 64); err == nil {
			publish.Expected = &expected
		}
		version, err := ns.Configs.Publish(ctx, name, []byte(value), publish)
		return one("version %d", version), err
	case "rollback":
		former, _ := strconv.ParseUint(value, 10, 64)
		version, err := ns.Configs.Rollback(ctx, name, former, nil)
		return one("version %d", version), err
	case "forget":
		deleted, err := ns.Configs.Delete(ctx, name)
		if !deleted {
			return one("nothing"), err
		}
		return done, err
	case "dissolve":
		deleted, err := ns.WorkGroups.Delete(ctx, name)
		if !deleted {
			return one("nothing"), err
		}
		return done, err
	case "config":
		if version, err := strconv.ParseUint(options["version"], 10, 64); err == nil {
			found, _, err := ns.Configs.Get(ctx, name, version)
			if err != nil {
				return nil, err
			}
			return one("%s of version %d", found.JSON(), found.Version), nil
		}
		for served, err := range ns.Configs.Observe(ctx, []string{name}, nil) {
			if err != nil || served[name] == nil {
				return one("nothing"), err
			}
			return one("%s of version %d", served[name].JSON(), served[name].Version), nil
		}
	case "work":
		return t.work(ctx, name, value)
	}
	return t.direct(ctx, words, options, one)
}

// direct executes commands for queue settings and individual messages.
func (t *typist) direct(ctx context.Context, words []string, options map[string]string, one func(string, ...any) []string) ([]string, error) {
	done, queue := one("done"), t.ns.Queue(words[1])
	id, _ := t.held[words[2]].(uint64)
	switch words[0] {
	case "limit":
		inFlight, _ := strconv.Atoi(words[2])
		perSecond, _ := strconv.ParseFloat(words[3], 64)
		return done, queue.Set(ctx, flotilla.QueueSettings{InFlightMax: inFlight, DeliveriesPerSecond: perSecond})
	case "bury":
		message := t.held[words[1]].(*flotilla.Message) //nolint:forcetypeassert,errcheck // the scenario stored this type
		return done, message.NackWith(ctx, &flotilla.NackOptions{DeadLetter: true, Reason: words[2]})
	case "revive":
		return done, queue.RedriveMessage(ctx, id, "")
	case "look":
		info, err := queue.Message(ctx, id)
		if errors.Is(err, flotilla.ErrMessageNotFound) {
			return one("nothing"), nil
		}
		if err != nil {
			return nil, err
		}
		return one("%s, %s", info.Body, info.State), nil
	case "cancel":
		return done, queue.Cancel(ctx, id)
	case "postpone":
		delay, _ := strconv.Atoi(options["delay"])
		return done, queue.Reschedule(ctx, id, &flotilla.RescheduleOptions{Delay: time.Duration(delay) * time.Second})
	default:
		return t.list(ctx, words[0], words[1])
	}
}

// list lists the resources of one kind.
func (t *typist) list(ctx context.Context, kind, name string) ([]string, error) {
	var lines []string
	switch kind {
	case "queues":
		for q, err := range t.ns.Queues(ctx, name) {
			if err != nil {
				return nil, err
			}
			lines = append(lines, fmt.Sprintf("%s %d ready", q.Name, q.Ready))
		}
	case "letters":
		letters, err := t.ns.Queue(name).Peek(ctx, 0)
		for _, m := range letters {
			lines = append(lines, fmt.Sprintf("%s from %s, %s", m.Body, m.DeadFrom, m.Reason))
		}
		return lines, err
	case "services":
		for s, err := range t.ns.Registry.Services(ctx, name) {
			if err != nil {
				return nil, err
			}
			lines = append(lines, fmt.Sprintf("%s %d instance, %d healthy", s.Name, s.Instances, s.Healthy))
		}
	case "schedules":
		for s, err := range t.ns.Schedules.List(ctx, name) {
			if err != nil {
				return nil, err
			}
			lines = append(lines, s.Name+" to "+s.Queue+ifSo(s.Paused, ", pauses"))
		}
	case "runs":
		runs, err := t.ns.Schedules.Runs(ctx, name)
		for _, r := range runs {
			lines = append(lines, ifSo(r.MessageID != 0, "sent")+ifSo(r.MessageID == 0, "left out")+ifSo(r.Manual, ", asked for")+ifSo(r.Going, ", going on"))
		}
		return lines, err
	case "configs":
		for c, err := range t.ns.Configs.List(ctx, name) {
			if err != nil {
				return nil, err
			}
			lines = append(lines, fmt.Sprintf("%s version %d", c.Name, c.Newest))
		}
	case "groups":
		for g, err := range t.ns.WorkGroups.List(ctx, name) {
			if err != nil {
				return nil, err
			}
			lines = append(lines, fmt.Sprintf("%s %d partitions, %d workers", g.Name, g.Settings.Partitions, g.WorkerCount))
		}
	case "history":
		for version, err := range t.ns.Configs.History(ctx, name) {
			if err != nil {
				return nil, err
			}
			lines = append(lines, fmt.Sprintf("version %d", version.Version))
		}
	default:
		return nil, fmt.Errorf("there is no %s", kind)
	}
	return lines, nil
}

func ifSo(holds bool, text string) string {
	if holds {
		return text
	}
	return ""
}

func instanceLines(instances []flotilla.Instance) []string {
	var lines []string
	for _, i := range instances {
		health := "passing"
		if i.Health == flotilla.HealthCritical {
			health = "critical"
		}
		lines = append(lines, fmt.Sprintf("%s:%d %s", i.Address, i.Port, health))
	}
	slices.Sort(lines)
	return lines
}

// work runs a worker until it owns all partitions.
func (t *typist) work(ctx context.Context, group, partitions string) ([]string, error) {
	count, _ := strconv.Atoi(partitions)
	working, stop := context.WithCancel(ctx)
	defer stop()
	var mu sync.Mutex
	var numbers []string
	err := t.ns.WorkGroups.Run(working, group, &flotilla.WorkOptions{Partitions: count}, func(ctx context.Context, p *flotilla.Partition) error {
		mu.Lock()
		numbers = append(numbers, strconv.Itoa(p.Number))
		all := len(numbers) == count
		mu.Unlock()
		if all {
			stop()
		}
		<-ctx.Done()
		return nil
	})
	slices.Sort(numbers)
	return []string{strings.Join(numbers, " ")}, err
}
