package queues

import (
	"context"
	"fmt"
	"strconv"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// messagesPerGroup sets the backlog, which is a million messages for 100,000 groups.
	messagesPerGroup = 10
	listCalls        = 200
	listedGroups     = 20
)

// queueGroupsResult describes the cost of a large group, and of many groups. Times are in milliseconds.
type queueGroupsResult struct {
	Groups   int `json:"groups"`
	Messages int `json:"messages"`
	// IdleP99 is the p99 wait of a quiet group in an otherwise empty queue. Beside has its waits beside one group with Messages.
	IdleP99 float64      `json:"idle_p99_ms"`
	Beside  []besideWait `json:"beside"`
	// Even is the time to list Groups of equal size, which is the worst case. Skewed is that time once a few groups are much larger.
	Even   listTimes `json:"list_even"`
	Skewed listTimes `json:"list_skewed"`
}

type besideWait struct {
	Jobs string  `json:"jobs"`
	P99  float64 `json:"p99_ms"`
}

type listTimes struct {
	P50         float64 `json:"p50_ms"`
	P99         float64 `json:"p99_ms"`
	Approximate bool    `json:"approximate"`
}

// MeasureQueueGroups measures a quiet group beside a very large one, and the list of a queue's groups.
func (b *Scenario) MeasureQueueGroups(ctx context.Context) error {
	q, err := startFlotillaQueue(ctx, b, "queue-groups", b.Opts.FlotillaPath)
	if err != nil {
		return err
	}
	defer q.close()
	r := &queueGroupsResult{Groups: b.Opts.QueueGroups, Messages: messagesPerGroup * b.Opts.QueueGroups}
	if err := b.measureQuietGroup(ctx, q.namespace, r); err != nil {
		return err
	}
	if err := b.measureGroupList(ctx, q.namespace.Queue("many"), r); err != nil {
		return err
	}
	b.report.QueueGroups = r
	messages := harness.Thousands(float64(r.Messages))
	fmt.Fprintf(b.Out, "\na quiet group's messages wait: p99 %.2f ms alone, and beside a group with %s messages:\n", r.IdleP99, messages)
	for _, w := range r.Beside {
		fmt.Fprintf(b.Out, "  jobs of %s: p99 %.2f ms (%.2fx)\n", w.Jobs, w.P99, w.P99/r.IdleP99)
	}
	fmt.Fprintf(b.Out, "list the largest of %s groups with %s messages: %s if all are equal, %s if %d are much larger\n",
		harness.Thousands(float64(r.Groups)), messages, r.Even, r.Skewed, listedGroups)
	return nil
}

// measureQuietGroup alternates between an idle queue and one whose large group keeps the handlers busy.
func (b *Scenario) measureQuietGroup(ctx context.Context, ns *flotilla.Namespace, r *queueGroupsResult) error {
	idle, noisy := ns.Queue("idle"), ns.Queue("noisy")
	if err := b.FillGroups(ctx, noisy, r.Messages, func(int) string { return busyGroup }); err != nil {
		return err
	}
	const ms = time.Millisecond
	phases := []struct {
		name  string
		q     *flotilla.Queue
		job   jobTime
		limit int
		waits []time.Duration
	}{
		{q: idle, job: jobTime{50 * ms, 50 * ms}},
		{name: "25 to 75 ms", q: noisy, job: jobTime{25 * ms, 75 * ms}},
		{name: "50 ms, which all end together", q: noisy, job: jobTime{50 * ms, 50 * ms}},
		{name: "50 ms, with the large group limited to 48 handlers", q: noisy, job: jobTime{50 * ms, 50 * ms}, limit: 48},
		{name: "5 ms, which keep the CPUs busy", q: noisy, job: jobTime{5 * ms, 5 * ms}},
	}
	for range b.Opts.Rounds {
		for i := range phases {
			p := &phases[i]
			if _, err := p.q.SetGroupLimits(ctx, busyGroup, flotilla.GroupLimitsChange{InFlightMax: &p.limit}); err != nil {
				return err
			}
			more, err := quietGroup(ctx, p.q, p.job, false)
			if err != nil {
				return err
			}
			p.waits = append(p.waits, more...)
		}
	}
	r.IdleP99 = milliseconds(phases[0].waits, 99)
	for _, p := range phases[1:] {
		r.Beside = append(r.Beside, besideWait{p.name, milliseconds(p.waits, 99)})
	}
	return nil
}

func (b *Scenario) measureGroupList(ctx context.Context, q *flotilla.Queue, r *queueGroupsResult) (err error) {
	if err := b.FillGroups(ctx, q, r.Messages, func(i int) string { return strconv.Itoa(i / messagesPerGroup) }); err != nil {
		return err
	}
	if r.Even, err = timeGroupList(ctx, q); err != nil {
		return err
	}
	if err := b.FillGroups(ctx, q, 100*listedGroups, func(i int) string { return strconv.Itoa(i % listedGroups) }); err != nil {
		return err
	}
	r.Skewed, err = timeGroupList(ctx, q)
	return err
}

func timeGroupList(ctx context.Context, q *flotilla.Queue) (times listTimes, _ error) {
	took := make([]time.Duration, listCalls)
	for i := range took {
		began := time.Now()
		list, err := q.Groups(ctx, listedGroups)
		if err != nil {
			return times, fmt.Errorf("list groups: %w", err)
		}
		took[i], times.Approximate = time.Since(began), list.Approximate
	}
	times.P50, times.P99 = milliseconds(took, 50), milliseconds(took, 99)
	return times, nil
}

func (t listTimes) String() string {
	text := fmt.Sprintf("p50 %.2f ms and p99 %.2f ms", t.P50, t.P99)
	if t.Approximate {
		text += " (approximate)"
	}
	return text
}
