package chaos

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestEachScheduledTimeProducesOneMessageDespiteLeaderKills creates many schedules that fire every second, and repeatedly kills the
// leader of their shard. Each scheduled time must produce one message.
func TestEachScheduledTimeProducesOneMessageDespiteLeaderKills(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		schedules, kills, every := 100, 2, 4*time.Second
		if process.Slow() {
			schedules, kills, every = 2000, 12, 5*time.Second
		}
		c := startCluster(t)
		ns := c.Client(t, 0).Namespace(c.Info.Namespace)
		all := 100
		each := func(do func(name string) error) { // runs concurrently
			var work sync.WaitGroup
			for first := range 200 {
				work.Go(func() {
					for i := first; i < schedules; i += 200 {
						if err := do(fmt.Sprint(i)); err != nil {
							t.Error(err)
						}
					}
				})
			}
			work.Wait()
		}
		each(func(name string) error {
			_, err := ns.Schedules.Put(t.Context(), flotilla.Schedule{Name: name, Cron: "* * * * * *", Queue: "due", Overlap: flotilla.OverlapAllow, CatchUp: &all})
			return err
		})

		consuming, stop := context.WithCancel(t.Context())
		defer stop()
		type run struct {
			id   uint64
			sent time.Time
		}
		var mu sync.Mutex
		due := make(map[string]map[string]run) // by schedule and scheduled time
		var consumers sync.WaitGroup
		for i := range c.Nodes {
			consumers.Go(func() {
				err := c.Client(t, i).Namespace(c.Info.Namespace).Queue("due").Consume(consuming, func(_ context.Context, m *flotilla.Message) error {
					schedule, at := m.Attributes["flotilla-schedule"], m.Attributes["flotilla-due"]
					mu.Lock()
					defer mu.Unlock()
					if due[schedule] == nil {
						due[schedule] = make(map[string]run)
					}
					if other, ok := due[schedule][at]; ok && other.id != m.ID { // the same ID would only be a redelivery
						t.Errorf("schedule %s has the messages %d and %d for %s", schedule, other.id, m.ID, at)
					}
					due[schedule][at] = run{m.ID, m.SentAt}
					return nil
				}, &flotilla.ConsumeOptions{Concurrency: 200})
				if err != nil {
					t.Error(err)
				}
			})
		}
		for range kills {
			<-time.After(every) // lets the schedules run between two kills
			leader := c.WaitLeader(t, tenantShard, outageMax)
			c.Nodes[leader].Kill(t)
			c.Nodes[leader].Start(t)
			c.WaitReplicated(t, leader, 3, replicatedMax)
		}
		ended := time.Now()
		// Pausing a schedule first enqueues the messages of its overdue runs. If the test machine has fallen behind, that takes longer
		// than the default timeout.
		pausing, cancel := context.WithTimeout(t.Context(), 10*outageMax)
		defer cancel()
		each(func(name string) error { return ns.Schedules.Pause(pausing, name) })
		require.Eventually(t, func() bool {
			info, err := ns.Queue("due").Info(t.Context())
			return err == nil && info.Ready+info.InFlight+info.Delayed == 0
		}, 10*outageMax, 100*time.Millisecond)
		stop()
		consumers.Wait()

		messages := 0
		require.Len(t, due, schedules)
		for schedule, times := range due {
			var until time.Time
			for i, text := range slices.Sorted(maps.Keys(times)) {
				at, err := time.Parse(time.RFC3339, text)
				require.NoError(t, err)
				if i > 0 && at.Sub(until) != time.Second {
					// An overloaded shard skips the times that are older than the newest CatchUp times. The next run is then that late.
					require.GreaterOrEqual(t, times[text].sent.Sub(at), time.Duration(all-1)*time.Second,
						"schedule %s has missed the times between %s and %s", schedule, until, at)
				}
				until = at
			}
			require.WithinRange(t, until, ended.Add(-2*time.Second), time.Now())
			messages += len(times)
		}
		t.Logf("%d schedules had %d runs over %d kills, each once", schedules, messages, kills)
	})
}
