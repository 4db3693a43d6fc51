package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// failoverIdle is how long the shard is idle before its leader is killed. The measured schedule is due just after the kill, and the
	// measured lease expires one second after the kill.
	failoverIdle     = 4 * time.Second
	failoverSchedule = failoverIdle + 200*time.Millisecond
	failoverTTL      = failoverIdle + time.Second
	failoverPoll     = 20 * time.Millisecond
)

// failoverResult holds the failover timings of one binary, with one entry per round.
type failoverResult struct {
	Name string `json:"name"`
	// Election is the time from killing the leader until a new one is elected. Schedule and Lease are how late those timers fired.
	Election []time.Duration `json:"election_ns"`
	Schedule []time.Duration `json:"schedule_late_ns"`
	Lease    []time.Duration `json:"lease_late_ns"`
}

// MeasureFailover kills the leader of an idle shard, and measures the election time and how late timers fire. With -before, both
// clusters run at the same time.
func (b *Scenario) MeasureFailover(ctx context.Context) error {
	paths, results := []string{b.Opts.FlotillaPath}, []failoverResult{{Name: "flotilla"}}
	if b.Opts.BeforePath != "" {
		paths, results = append(paths, b.Opts.BeforePath), append(results, failoverResult{Name: b.Opts.Other()})
	}
	b.Progress.Say("kill the leader of an idle shard %d times", b.Opts.Rounds)
	if err := harness.InParallel(ctx, len(paths), len(paths), func(ctx context.Context, i int) error {
		s, err := b.MakeCluster("failover-"+results[i].Name, paths[i], harness.Replication)
		if err != nil {
			return err
		}
		defer s.Discard()
		_, err = s.Server.Start(ctx)
		for err == nil && len(results[i].Lease) < b.Opts.Rounds {
			err = results[i].round(ctx, s.Server)
		}
		return err
	}); err != nil {
		return err
	}
	b.report.Failover = results
	summary := func(times []time.Duration) string {
		return fmt.Sprintf("%s (%s to %s)", harness.Latency(harness.QuantilesOf(slices.Clone(times)).P50), harness.Latency(slices.Min(times)), harness.Latency(slices.Max(times)))
	}
	var t harness.Table
	t.Row("median (range)", "new leader after", "schedule late by", "lease late by")
	for _, r := range results {
		t.Row(r.Name, summary(r.Election), summary(r.Schedule), summary(r.Lease))
	}
	t.Print(b.Out)
	return nil
}

// round kills the leader, records the failover timings, and restarts the node. It skips the round if leadership moves to another node
// before the kill.
func (r *failoverResult) round(ctx context.Context, cluster *harness.Server) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	nodes := cluster.Members()
	leader, err := awaitLoadedLeader(ctx, nodes)
	if err != nil {
		return err
	}
	survivors := slices.Delete(slices.Clone(nodes), leader, leader+1)
	client, info, err := harness.ConnectFlotilla(func() (harness.DevInfo, error) {
		info, err := harness.ReadTenantInfo(cluster)
		info.APIURL = harness.URLOf(survivors[0], "--listen-api")
		return info, err
	})
	if err != nil {
		return err
	}
	defer client.Close()
	timers, err := startTimers(ctx, client.Namespace(info.Namespace))
	if err != nil {
		return err
	}
	if err := harness.Wait(ctx, failoverIdle-time.Since(timers.began)); err != nil {
		return err
	}
	if current, err := awaitLoadedLeader(ctx, nodes); err != nil || current != leader {
		return err
	}
	killed := time.Now()
	nodes[leader].KillOne()
	if _, err := awaitLoadedLeader(ctx, survivors); err != nil {
		return err
	}
	election := time.Since(killed)
	schedule, lease, err := timers.delays(ctx)
	if err != nil {
		return err
	}
	r.Election, r.Schedule, r.Lease = append(r.Election, election), append(r.Schedule, schedule), append(r.Lease, lease)
	_, err = new(fleet).startNode(ctx, nodes[leader])
	return err
}

// awaitLoadedLeader waits until the measured shard has a leader, and returns that node's index. It polls only the nodes' status, so
// the shard stays idle.
func awaitLoadedLeader(ctx context.Context, nodes []*harness.Server) (int, error) {
	for {
		if leader, err := harness.LoadedLeader(ctx, nodes); !errors.Is(err, harness.ErrNoLeader) {
			return leader, err
		}
		if err := harness.Wait(ctx, failoverPoll); err != nil {
			return 0, err
		}
	}
}

// failoverTimers are a lease and a schedule that become due during a failover.
type failoverTimers struct {
	ns    *flotilla.Namespace
	name  string
	began time.Time
	// expired receives the result of the watch on the lease's key, after expiredAt is set.
	expired   chan error
	expiredAt time.Time
}

func startTimers(ctx context.Context, ns *flotilla.Namespace) (*failoverTimers, error) {
	lease, err := ns.Leases.Grant(ctx, failoverTTL, nil)
	if err != nil {
		return nil, err
	}
	t := &failoverTimers{ns: ns, name: fmt.Sprint("failover-", time.Now().UnixNano()), began: time.Now(), expired: make(chan error, 1)}
	put, err := ns.KV.Put(ctx, t.name, nil, &flotilla.PutOptions{Lease: lease.ID})
	if err != nil {
		return nil, err
	}
	go func() {
		err := errors.New("the lease did not expire")
		for _, err = range ns.KV.Watch(ctx, flotilla.Prefix(t.name), &flotilla.WatchOptions{From: put.Revision + 1}) {
			t.expiredAt = time.Now()
			break
		}
		t.expired <- err
	}()
	_, err = ns.Schedules.Put(ctx, flotilla.Schedule{Name: t.name, At: t.began.Add(failoverSchedule), Queue: "failover", Body: []byte("due")})
	return t, err
}

// delays returns how late the timers fired. It sends no request until the lease has expired.
func (t *failoverTimers) delays(ctx context.Context) (schedule, lease time.Duration, err error) {
	if err := <-t.expired; err != nil {
		return 0, 0, err
	}
	runs, err := t.ns.Schedules.Runs(ctx, t.name)
	if err != nil {
		return 0, 0, err
	}
	if len(runs) != 1 || runs[0].SentAt.IsZero() {
		return 0, 0, fmt.Errorf("expected one run of the schedule before the lease expired, got %+v", runs)
	}
	return runs[0].SentAt.Sub(runs[0].DueAt), t.expiredAt.Sub(t.began) - failoverTTL, nil
}
