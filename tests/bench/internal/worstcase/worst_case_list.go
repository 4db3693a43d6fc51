package worstcase

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// A worstCase prepares data at the quotas of the standard plan, and then measures steps that cause as much work as possible.
type worstCase func(context.Context, *worstCaseRun) error

const (
	standardMessagesMax = 1_000_000
	standardLeasesMax   = 100_000
	rangeKeysMax        = 100_000
	leaseKeysMax        = 10_000
)

func worstCases() map[string]worstCase {
	return map[string]worstCase{
		"due":            dueMessages(standardMessagesMax, 200, 35*time.Second),
		"due-large":      dueMessages(8000, 250_000, time.Minute),
		"cold-lease":     coldLease,
		"cold-prefix":    coldPrefix,
		"consumer":       deadConsumer,
		"schedules":      dueSchedules,
		"ttls":           expiringKeys,
		"lease":          fullLeases,
		"prefix":         largePrefix(10, 200),
		"prefix-large":   largePrefix(1, 20_000),
		"rewrite":        rewrittenValues,
		"tombstones":     locksOverTombstones,
		"watches":        watchedDeletion,
		"waits":          awaitedService(leaseKeysMax, 100_000, false),
		"filters":        awaitedService(2000, 2000, true),
		"due-namespaces": dueInAllNamespaces(0),
		"due-spread":     dueInAllNamespaces(2 * time.Second),
		"responses":      storedResponses,
	}
}

func jobKey(i int) string { return fmt.Sprintf("jobs/%09d", i) }

// jobKeys returns the nth key range. Each range has the maximum number of keys that one request may visit.
func jobKeys(n int) flotilla.KeyRange {
	return flotilla.KeyRange{Start: jobKey(n * rangeKeysMax), End: jobKey((n + 1) * rangeKeysMax)}
}

func (w *worstCaseRun) fillKeys(ctx context.Context, count, size int, opts *flotilla.PutOptions) error {
	return w.fill(ctx, count, size, func(i int) flotilla.Op { return flotilla.OpPut(jobKey(i), harness.RandomBytes(size), opts) })
}

// awaitReady waits until the queue has the given number of ready messages, and records when the first and the last were ready.
func (w *worstCaseRun) awaitReady(ctx context.Context, count int, since time.Time) error {
	var first time.Duration
	return await(ctx, func() (bool, error) {
		info, err := w.busy.Queue("q").Info(ctx)
		if err != nil || info.Ready == 0 {
			return false, err
		}
		first = cmp.Or(first, time.Since(since))
		w.note = fmt.Sprintf("first ready after %s, last after %s", harness.Latency(first), harness.Latency(time.Since(since)))
		return info.Ready >= count, nil
	})
}

// whenDue measures the quiet tenant from just before the due time until the messages due at that time are ready. count is
// the number in the default namespace, so it also waits for the shard to finish the others.
func (w *worstCaseRun) whenDue(ctx context.Context, name string, count int, due time.Time) error {
	left := time.Until(due) - 200*time.Millisecond
	if left < 0 {
		return errors.New("the preparation took until after the due time: use an idle machine")
	}
	w.Progress.Say("wait %s for the due time", harness.Latency(left))
	if err := harness.Wait(ctx, left); err != nil {
		return err
	}
	return w.step(ctx, name, func() error { return errors.Join(w.awaitReady(ctx, count, due), w.awaitIdle(ctx)) })
}

func dueMessages(count, size int, preparation time.Duration) worstCase {
	return func(ctx context.Context, w *worstCaseRun) error {
		due := time.Now().Add(time.Duration(w.Opts.Nodes) * preparation)
		per := min(1000, 1<<20/size)
		w.Progress.Begin("prepare", count, "messages")
		err := harness.InParallel(ctx, 4, count/per, func(ctx context.Context, _ int) error {
			messages := make([]flotilla.NewMessage, per)
			for i := range messages {
				messages[i] = flotilla.NewMessage{Body: harness.RandomBytes(size), At: due}
			}
			defer w.Progress.Add(per)
			_, err := w.busy.Queue("q").SendAll(ctx, messages...)
			return err
		})
		w.Progress.End()
		if err == nil {
			err = w.whenDue(ctx, fmt.Sprintf("release %d messages of %d B", count, size), count, due)
		}
		if err != nil {
			return err
		}
		return w.step(ctx, "  purge them", func() error {
			_, err := w.busy.Queue("q").Purge(ctx)
			return errors.Join(err, w.awaitIdle(ctx))
		})
	}
}

func dueSchedules(ctx context.Context, w *worstCaseRun) error {
	const count = 100_000
	due := time.Now().Add(time.Duration(w.Opts.Nodes) * 15 * time.Second).Truncate(time.Second)
	err := errors.Join(w.busy.Queue("q").Set(ctx, flotilla.QueueSettings{Visibility: time.Hour}),
		w.fill(ctx, count, 200, func(i int) flotilla.Op {
			return flotilla.OpPutSchedule(flotilla.Schedule{Name: jobKey(i), At: due, Queue: "q", Body: harness.RandomBytes(200)})
		}))
	if err != nil {
		return err
	}
	return w.whenDue(ctx, fmt.Sprintf("run %d schedules", count), count, due)
}

func deadConsumer(ctx context.Context, w *worstCaseRun) error {
	lease, err := w.busy.Leases.Grant(ctx, time.Hour, nil)
	if err != nil {
		return err
	}
	q := w.busy.Queue("q")
	err = errors.Join(w.FillQueue(ctx, q, standardMessagesMax, 0), harness.InParallel(ctx, 4, leaseKeysMax, func(ctx context.Context, _ int) error {
		_, err := q.TryReceive(ctx, &flotilla.ReceiveOptions{Max: standardMessagesMax / leaseKeysMax, Lease: lease.ID, Visibility: time.Hour})
		return err
	}))
	if err != nil {
		return err
	}
	return w.step(ctx, fmt.Sprintf("end a lease with %d messages", standardMessagesMax), func() error {
		began := time.Now()
		if _, err := w.busy.Leases.Revoke(ctx, lease.ID); err != nil {
			return err
		}
		return w.awaitReady(ctx, standardMessagesMax, began)
	})
}

// expiry measures the quiet tenant until all job keys have expired.
func (w *worstCaseRun) expiry(ctx context.Context, name string) error {
	return w.step(ctx, name, func() error {
		return await(ctx, func() (bool, error) {
			for _, err := range w.busy.KV.Range(ctx, flotilla.Prefix("jobs/"), &flotilla.RangeOptions{Limit: 1}) {
				return false, err
			}
			return true, nil
		})
	})
}

func expiringKeys(ctx context.Context, w *worstCaseRun) error {
	if err := w.fillKeys(ctx, standardLeasesMax, 200, &flotilla.PutOptions{TTL: 10 * time.Second}); err != nil {
		return err
	}
	return w.expiry(ctx, fmt.Sprintf("expire %d keys with a TTL", standardLeasesMax))
}

// fillLeases grants leases, and attaches the maximum number of keys to each.
func (w *worstCaseRun) fillLeases(ctx context.Context, count, size int, ttl time.Duration) ([]int64, error) {
	leases := make([]int64, count)
	for i := range leases {
		granted, err := w.busy.Leases.Grant(ctx, ttl, nil)
		if err != nil {
			return nil, err
		}
		leases[i] = granted.ID
	}
	return leases, w.fill(ctx, count*leaseKeysMax, size, func(i int) flotilla.Op {
		return flotilla.OpPut(jobKey(i), harness.RandomBytes(size), &flotilla.PutOptions{Lease: leases[i/leaseKeysMax]})
	})
}

func coldLease(ctx context.Context, w *worstCaseRun) error {
	const size = 200_000
	leases, err := w.fillLeases(ctx, 1, size, time.Hour)
	if err == nil {
		err = w.emptyCaches(ctx)
	}
	if err != nil {
		return err
	}
	return w.step(ctx, fmt.Sprintf("after a restart, revoke a lease with %d keys of %d B", leaseKeysMax, size), func() error {
		_, err := w.busy.Leases.Revoke(ctx, leases[0])
		return err
	})
}

func coldPrefix(ctx context.Context, w *worstCaseRun) error {
	const size = 20_000
	_, err := w.fillLeases(ctx, rangeKeysMax/leaseKeysMax, size, time.Hour)
	if err == nil {
		err = w.emptyCaches(ctx)
	}
	if err != nil {
		return err
	}
	return w.step(ctx, fmt.Sprintf("after a restart, delete %d leased keys of %d B", rangeKeysMax, size), func() error {
		_, err := w.busy.KV.DeleteRange(ctx, jobKeys(0), nil)
		return err
	})
}

func fullLeases(ctx context.Context, w *worstCaseRun) error {
	leases, err := w.fillLeases(ctx, 50, 200, time.Duration(w.Opts.Nodes)*15*time.Second)
	if err != nil {
		return err
	}
	return w.expiry(ctx, fmt.Sprintf("expire %d leases with %d keys each", len(leases), leaseKeysMax))
}

func largePrefix(ranges, size int) worstCase {
	return func(ctx context.Context, w *worstCaseRun) error {
		if err := w.fillKeys(ctx, ranges*rangeKeysMax, size, nil); err != nil {
			return err
		}
		compared := w.repeat(ctx, fmt.Sprintf("compare %d keys of %d B", rangeKeysMax, size), flotilla.Txn{
			If:   []flotilla.Condition{flotilla.IfModRevision("", flotilla.Less, 1<<40).Over(jobKeys(0))},
			Then: []flotilla.Op{flotilla.OpPut("done", nil, nil)},
		})
		var revision uint64
		deleted := w.step(ctx, fmt.Sprintf("  delete %d x %d of them", ranges, rangeKeysMax), func() error {
			for n := range ranges {
				result, err := w.busy.KV.DeleteRange(ctx, jobKeys(n), nil)
				if err != nil {
					return err
				}
				revision = result.Revision
			}
			_, err := w.busy.KV.Put(ctx, "done", nil, nil) // waits out the throttling that the last deletion caused
			return err
		})
		return errors.Join(compared, deleted, w.step(ctx, "  compact that revision", func() error {
			return errors.Join(w.busy.KV.Compact(ctx, revision), await(ctx, func() (bool, error) {
				backlog, err := w.shardMetric(ctx, "purge_backlog_namespaces")
				return backlog == 0, err
			}))
		}))
	}
}

func rewrittenValues(ctx context.Context, w *worstCaseRun) error {
	const count = 32
	if err := w.fillKeys(ctx, count, 1<<20, nil); err != nil {
		return err
	}
	var txn flotilla.Txn
	for i := range count {
		txn.Then = append(txn.Then, flotilla.OpPut(jobKey(i), nil, &flotilla.PutOptions{KeepValue: true, TTL: time.Hour}))
	}
	return w.repeat(ctx, fmt.Sprintf("rewrite %d values of 1 MiB", count), txn)
}

func locksOverTombstones(ctx context.Context, w *worstCaseRun) error {
	const ranges = 2
	err := w.fillKeys(ctx, ranges*rangeKeysMax, 20, nil)
	for n := 0; n < ranges && err == nil; n++ {
		_, err = w.busy.KV.DeleteRange(ctx, jobKeys(n), nil)
	}
	if err != nil {
		return err
	}
	locked := w.step(ctx, fmt.Sprintf("lock over %d tombstones", ranges*rangeKeysMax), func() error {
		var took [2]time.Duration
		for i := range 2000 {
			began := time.Now()
			if err := w.lockLikeEtcd(ctx, []string{"free/", "jobs/"}[i%2]); err != nil {
				return err
			}
			took[i%2] += time.Since(began)
		}
		w.note = fmt.Sprintf("%.2f times as long as on a fresh prefix", took[1].Seconds()/took[0].Seconds())
		return nil
	})
	jobs := flotilla.Prefix("jobs/")
	return errors.Join(locked, w.repeat(ctx, "  scan them 255 times in a transaction", flotilla.Txn{
		If:   slices.Repeat([]flotilla.Condition{flotilla.IfAbsent("").Over(jobs)}, 128),
		Then: append(slices.Repeat([]flotilla.Op{flotilla.OpRange(jobs, nil)}, 127), flotilla.OpPut("done", nil, nil)),
	}))
}

// lockLikeEtcd acquires and releases a lock with the requests that etcd clients send.
func (w *worstCaseRun) lockLikeEtcd(ctx context.Context, prefix string) error {
	key := fmt.Sprintf("%s%x", prefix, harness.RandomBytes(8))
	_, err := w.busy.KV.Txn(ctx, flotilla.Txn{If: []flotilla.Condition{flotilla.IfAbsent(key)}, Then: []flotilla.Op{
		flotilla.OpPut(key, nil, nil), flotilla.OpRange(flotilla.Prefix(prefix), &flotilla.RangeOptions{Limit: 1, OrderBy: flotilla.ByCreateRevision}),
	}})
	if err == nil {
		_, err = w.busy.KV.Delete(ctx, key, nil)
	}
	return err
}
