package chaos

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// A watchedFleet is a fleet with watchers in all three SDKs.
type watchedFleet struct {
	*fleet
	client   *flotilla.Client
	site     *site
	programs []watcherProgram
	// watchers are listed by SDK. Those of the guests are listed there too.
	watchers map[string][]*watcher
	guests   []*guest
	yields   yields
}

// TestWatchersOfAllSDKsAgreeWithTheServer makes random changes to services and a document during faults, and reads the server's state
// after each. Every list or document that a watcher yields must be one of these states, and never an older one than it has yielded.
// After each fault, all watchers must reach the latest state.
func TestWatchersOfAllSDKsAgreeWithTheServer(t *testing.T) {
	t.Parallel()
	f := startWatchedFleet(t)
	f.checkTraffic()
	faults := []struct {
		name string
		run  func()
	}{
		{"the leader is killed", f.killLeader},
		{"connections are cut", f.cutConnections},
		{"readers are slow", f.pauseReaders},
		{"the namespace moves", f.move},
		{"the namespace is rewound", f.rewind},
		{"the namespace is deleted and restored", f.restore},
		{"many leases end, and their instances are kept", f.doubt},
		{"all leases end", f.empty},
	}
	f.random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	for i, fault := range faults {
		switch len(faults) - i {
		case 3:
			f.deny()
		case 1:
			f.allow()
		}
		began := time.Now()
		t.Log(fault.name)
		fault.run()
		f.converge(false)
		f.churn()
		f.converge(false)
		t.Logf("%d writes so far; this took %s", f.writes, time.Since(began).Round(time.Millisecond))
	}
	f.registerForAll(largeService)
	f.registerForAll(smallService)
	f.converge(true)
	f.checkReports()
}

func startWatchedFleet(t *testing.T) *watchedFleet {
	t.Helper()
	c := process.NewCluster(t, 3, "--data-shards", "2")
	c.WaitReplicated(t, 0, 3, replicatedMax)
	f := &watchedFleet{client: c.Client(t, 0), site: clusterSite(t, c), watchers: map[string][]*watcher{}, yields: yields{states: map[string][]string{}}}
	f.site.name = c.Info.Tenant + "/" + fleetNamespace
	f.fleet = &fleet{t: t, c: c, ns: f.client.Namespace(fleetNamespace), random: rand.New(rand.NewPCG(process.Seed(t), 0)), leases: map[string][]int64{}}
	require.NoError(t, f.client.CreateNamespaces(f.patient(), fleetNamespace))
	f.createGuests()
	f.leases[smallService] = []int64{f.grant()}
	for range 10 {
		f.leases[largeService] = append(f.leases[largeService], f.grant())
	}
	f.refill()
	for n := range fleetDocumentLines {
		f.lines = append(f.lines, fmt.Sprintf("key%d: é%s\n", n, f.filler()))
	}
	for _, view := range []string{
		`{"kind": "service", "of": "orders"}`,
		`{"kind": "value", "of": "limits", "audience": {"subject": "user-7"}}`,
		`{"kind": "document", "of": "limits", "audience": {"subject": "user-8", "labels": {"ring": "canary"}}}`,
		`{"kind": "value", "of": "limits", "audience": {"labels": {"ring": "canary"}}}`,
		`{"kind": "service", "of": "carts"}`,
		`{"kind": "service", "of": "orders", "filter": {"healthy": true}}`,
		`{"kind": "service", "of": "orders", "filter": {"zone": "a", "metadata": {"tier": "gold"}}}`,
	} {
		f.views = append(f.views, parseView(t, view))
	}
	f.record(largeService, smallService, fleetDocument)
	for _, sdk := range []string{"Go", "TypeScript", "Python"} {
		p := watcherProgram{sdk: sdk, relay: startCountingRelay(t, c.APIURLs(0))}
		switch plan := f.plan(sdk, p.relay.urls); sdk {
		case "Go":
			p.command = startGoWatchers(t, plan, f.yields.add)
		case "TypeScript":
			p.command = startChildWatchers(t, typeScriptWatchers(t), plan, f.yields.add)
		default:
			p.command = startChildWatchers(t, pythonWatchers(t), plan, f.yields.add)
		}
		f.programs = append(f.programs, p)
	}
	return f
}

// plan creates the watchers of one SDK. Go has no watch with a filter, and Python has only typed configuration watches.
func (f *watchedFleet) plan(sdk string, urls []string) watcherPlan {
	watch := func(client string, slow bool, views []*watchView) (watchers []*watcher) {
		for i, view := range views {
			filtered := view.Filter.Healthy || view.Filter.Zone != ""
			if sdk == "Go" && filtered || sdk == "Python" && view.Kind == "document" || slow && view.Kind == "value" {
				continue
			}
			name := fmt.Sprintf("the %s %s watcher %d (%s %s)", client, sdk, i, view.Kind, view.Of)
			watchers = append(watchers, &watcher{watchView: view, Name: name, Slow: slow, position: -1})
		}
		f.watchers[sdk] = append(f.watchers[sdk], watchers...)
		return watchers
	}
	plan := watcherPlan{URLs: urls, Namespace: fleetNamespace, Clients: []watcherClient{
		{APIKey: f.c.Info.APIKey, Watchers: append(watch("streaming", false, f.views), watch("slow", true, f.views[:3])...)},
		{APIKey: f.c.Info.APIKey, Serverless: true, Watchers: watch("serverless", false, f.views[:2])},
	}}
	for _, g := range f.guests {
		watchers := watch(g.name, false, f.views[:2])
		g.watchers = append(g.watchers, watchers...)
		plan.Clients = append(plan.Clients, watcherClient{APIKey: g.secret, Name: g.clientName(sdk), Watchers: watchers})
	}
	return plan
}

func (f *watchedFleet) converge(withNotes bool) {
	f.t.Helper()
	for _, p := range f.programs {
		for _, w := range f.watchers[p.sdk] {
			w.converge(f.t, &f.yields, withNotes)
		}
	}
}

// checkTraffic shows from the bytes on the wire that each SDK gets compressed states and differences.
func (f *watchedFleet) checkTraffic() {
	compressed := func(name string) {
		f.converge(true)
		for _, p := range f.programs {
			plain := 0
			for _, w := range f.watchers[p.sdk] {
				if w.Of == name {
					_, size := f.read(w.watchView)
					plain += size
				}
			}
			received := p.relay.received.Swap(0)
			f.t.Logf("%s received %d bytes for %d bytes of %s", p.sdk, received, plain, name)
			require.Less(f.t, received, int64(plain*3/4), "%s did not get %s compressed", p.sdk, name)
		}
	}
	differences := func(name string, count int, change func()) {
		least := map[string]int64{} // a heartbeat or a hedged call can add to any one measurement
		for range 3 {
			change()
			f.converge(true)
			for _, p := range f.programs {
				received := p.relay.received.Swap(0)
				least[p.sdk] = min(received, cmp.Or(least[p.sdk], received))
			}
		}
		for sdk, received := range least {
			f.t.Logf("%s received %d bytes for a change of %s", sdk, received, name)
			require.Less(f.t, received, int64(count*noiseBytes), "a watcher in %s got the whole of %s again", sdk, name)
		}
	}
	compressed(largeService)
	differences(largeService, fleetInstances, func() { f.registerForAll(largeService) })
	f.publish(flotilla.PublishOptions{})
	compressed(fleetDocument)
	differences(fleetDocument, fleetDocumentLines, func() { f.publish(flotilla.PublishOptions{}) })
}

// checkReports publishes a version that all typed watchers accept, and one that they reject. The other watchers send no reports.
func (f *watchedFleet) checkReports() {
	const typedPerSDK = 5 // two of them belong to guests
	publish := func(body string, reported func(*flotilla.ConfigStatus) bool) {
		opts := &flotilla.PublishOptions{ReplacesRollout: f.rollout()}
		opts.Promote = opts.ReplacesRollout != 0
		_, err := f.ns.Configs.Publish(f.patient(), fleetDocument, []byte(body), opts)
		require.NoError(f.t, err)
		var status *flotilla.ConfigStatus
		found := poll(2*outageMax, func() bool {
			status, err = f.ns.Configs.Status(f.patient(), fleetDocument)
			return err == nil && status.Unknown > 0 && reported(status)
		})
		require.True(f.t, found, "%+v, %v", status, err)
	}
	publish(`{}`, func(s *flotilla.ConfigStatus) bool { return s.Confirmed == typedPerSDK*len(f.programs) })
	publish(`{"invalid": "yes"}`, func(s *flotilla.ConfigStatus) bool {
		for _, p := range f.programs {
			if !slices.ContainsFunc(s.Rejections, func(r flotilla.ConfigRejection) bool {
				return r.Watchers == typedPerSDK && r.Version == s.Version && strings.Contains(r.Error, "invalid in "+p.sdk)
			}) {
				return false
			}
		}
		return s.Confirmed == 0
	})
}

func (f *watchedFleet) killLeader() {
	leader := f.c.WaitLeader(f.t, uint64(f.site.shard(f.t)), replicatedMax)
	f.c.Nodes[leader].Kill(f.t)
	f.churn()
	f.converge(false)
	f.c.Nodes[leader].Start(f.t)
	f.c.WaitReplicated(f.t, leader, 3, replicatedMax)
}

func (f *watchedFleet) cutConnections() {
	for range 2 {
		for _, p := range f.programs {
			p.relay.cut()
		}
		f.churn()
	}
}

func (f *watchedFleet) pauseReaders() {
	for _, p := range f.programs {
		p.command("pause")
		defer p.command("resume")
	}
	f.churn()
	f.churn()
}

func (f *watchedFleet) move() {
	to := f.site.begin(f.t)
	f.churn()
	f.site.settled(f.t)
	require.Equal(f.t, to, f.site.shard(f.t))
}

// backUp takes a backup, and then makes writes that the watchers will have to forget.
func (f *watchedFleet) backUp() (location string) {
	location = f.t.TempDir()
	f.site.operate("backup", "create", f.site.name, location)
	f.keepsLeases = true
	f.churn()
	f.keepsLeases = false
	f.converge(false)
	return location
}

func (f *watchedFleet) rewind() {
	f.site.operate("backup", "rewind", f.site.name, f.backUp())
	f.record(largeService, smallService, fleetDocument)
}

func (f *watchedFleet) restore() {
	location := f.backUp()
	require.NoError(f.t, f.client.DeleteNamespaces(f.patient(), fleetNamespace))
	for _, view := range f.views {
		view.states = append(view.states, view.empty()) // the restore creates an empty namespace first
	}
	f.site.operate("backup", "restore", location, f.site.name)
	f.record(largeService, smallService, fleetDocument)
}

func (f *watchedFleet) doubt() {
	f.keep(largeService, 20)
	for n := 0; !strings.Contains(f.views[0].latest(), " true #"); n++ {
		require.Less(f.t, n, len(f.leases[largeService]), "no instance is doubtful")
		f.endLease(largeService, n)
	}
	f.converge(false)
	f.refill()
}

func (f *watchedFleet) empty() {
	f.keep(largeService, 0)
	for n := range f.leases[largeService] {
		f.endLease(largeService, n)
	}
	require.Empty(f.t, f.views[0].latest())
	f.converge(false)
	f.refill()
}
