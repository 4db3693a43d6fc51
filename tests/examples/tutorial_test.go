package examples

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

// TestIntegrationTutorial follows every step of the tutorial, with one exception. One of the two workers is started from the sample
// application's directory, with the commands in that directory's README.
func TestIntegrationTutorial(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	for _, language := range languages {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			r := newReader(t, language)
			sampleDir := filepath.Join(r.clone, sample, language)
			installSample, startSample, testSample := sampleCommands(t, language)

			dev, ns := startCluster(t, r)
			r.run(t, r.command(t, "../flotilla"))
			r.start(t, sampleDir, installSample).wait(t)
			recordFirstOrders(t, r)

			startWorker := r.command(t, startSample)
			workers := []worker{newWorker(t, r.start(t, r.project, startWorker)), newWorker(t, r.start(t, sampleDir, startSample))}
			awaitReport(t, ns, 3, 2)
			requirePrinted(t, r.output(t, "is the leader"), workers...)
			require.Contains(t, r.run(t, r.command(t, "flotilla console")), r.host+"30/console/#token=")

			survivor := killLeader(t, r, ns, workers)
			workers = []worker{survivor, newWorker(t, r.start(t, r.project, startWorker))}
			killNode(t, r, ns, dev)

			awaitReport(t, ns, 23, 2)
			requirePrinted(t, r.output(t, "report:"), workers...)
			requireRecordedOnce(t, ns)
			require.Len(t, regexp.MustCompile(`(?m)^orders/\d+ `).FindAllString(r.run(t, r.command(t, "kv range")), -1), 23)

			passed := regexp.MustCompile(`(?m)^PASS$|pass 1$| 1 passed`)
			require.Regexp(t, passed, r.run(t, r.command(t, testSample)))
			require.Regexp(t, passed, r.start(t, sampleDir, testSample).wait(t))

			for _, w := range workers {
				before := readFile(t, w.log)
				w.interrupt(t)
				require.NotRegexp(t, `Traceback|AbortError|exit status`, strings.TrimPrefix(readFile(t, w.log), before), "Ctrl-C is not an error")
			}
			r.run(t, r.command(t, "n3.pid"))
			require.Empty(t, r.unread, "the test skips the end of the tutorial")
		})
	}
}

// startCluster starts `flotilla dev`, and returns its terminal and an SDK client for the default namespace.
func startCluster(t *testing.T, r *reader) (*terminal, *flotilla.Namespace) {
	t.Helper()
	r.command(t, "go install") // the binary is already built
	// The Flotilla checkout can be a symbolic link, in which case ".." does not lead to the directory that contains the link.
	dev := r.start(t, filepath.Dir(r.project), strings.ReplaceAll(r.command(t, "flotilla dev --nodes 3"), "../orders", "orders"))
	dev.await(t, "flotilla is ready")
	r.profile = "cd '" + r.project + "'\n" + r.command(t, "env.sh") + "cd \"$OLDPWD\"\n"

	urls, key, _ := strings.Cut(r.run(t, `echo "$FLOTILLA_API_URL" "$FLOTILLA_API_KEY"`), " ")
	client, err := flotilla.New(flotilla.Config{URLs: strings.Split(urls, ","), APIKey: key, Timeout: patience})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return dev, client.Namespace("default")
}

// recordFirstOrders runs the first version of the worker, and changes the price while it runs.
func recordFirstOrders(t *testing.T, r *reader) {
	t.Helper()
	first := r.start(t, r.project, r.command(t, ""))
	awaitLines := func(shown string) {
		for line := range strings.Lines(shown) {
			// On a busy machine, a lock can expire, so an order can need several deliveries.
			first.await(t, regexp.MustCompile(`(invoice|delivery) \d`).ReplaceAllString(line, `$1 \d`))
		}
	}
	r.run(t, r.command(t, "send orders 101"))
	awaitLines(r.output(t, "already recorded"))

	r.run(t, r.command(t, "config publish"))
	r.run(t, r.command(t, "send orders 103"))
	// The worker may receive the order before it sees the new price. requireRecordedOnce checks the price of later orders.
	awaitLines(strings.Replace(r.output(t, "price 25"), "price 25", "price (25|10)", 1))
	first.interrupt(t)
}

// A worker is the finished application, running in a terminal.
type worker struct {
	*terminal

	name string
}

func newWorker(t *testing.T, term *terminal) worker {
	t.Helper()
	return worker{term, term.await(t, `(worker-\d+) is registered`)[1]}
}

// killLeader kills the leader while it handles an order, and returns the other worker.
func killLeader(t *testing.T, r *reader, ns *flotilla.Namespace, workers []worker) worker {
	t.Helper()
	// While the test holds the lock, each worker is stuck in the middle of an order.
	lock := holdInvoices(t, ns)
	r.run(t, r.command(t, "seq 201"))
	eventually(t, "both workers wait for the lock", func(ctx context.Context) bool {
		info, err := ns.Locks.Get(ctx, "invoices")
		return err == nil && info.WaiterCount == 2
	})
	victim := awaitLeader(t, ns, workers...)
	survivor := workers[1-slices.Index(workers, victim)]
	r.run(t, strings.Replace(r.command(t, "kill -9 4242"), "4242", strings.TrimPrefix(victim.name, "worker-"), 1))
	require.NoError(t, lock.Release(t.Context()))

	awaitLeader(t, ns, survivor)
	awaitReport(t, ns, 11, 1)
	survivor.await(t, `orders/2\d\d: invoice \d+, price 25, delivery [2-9]`)
	requirePrinted(t, r.output(t, "delivery 2"), survivor)
	return survivor
}

// killNode restarts the nodes as separate processes, and kills one while orders are being recorded.
func killNode(t *testing.T, r *reader, ns *flotilla.Namespace, dev *terminal) {
	t.Helper()
	// A worker exits if the cluster is down while it starts. So wait until both have joined the election, which is the last step of
	// their startup.
	eventually(t, "both workers take part in the election", func(ctx context.Context) bool {
		info, err := ns.Locks.Get(ctx, "reporter")
		return err == nil && info.WaiterCount == 1
	})
	dev.interrupt(t)
	r.run(t, r.command(t, "node.sh"))
	for _, log := range []string{"n1.log", "n2.log", "n3.log"} {
		eventually(t, log+" reports that the node is ready", func(context.Context) bool {
			printed, _ := os.ReadFile(filepath.Join(r.project, log)) // it may not exist yet
			return strings.Contains(string(printed), "flotilla is ready")
		})
	}

	r.run(t, r.command(t, "seq 301"))
	eventually(t, "the workers record orders again", func(ctx context.Context) bool {
		count, err := ns.KV.Count(ctx, flotilla.Prefix("orders/3"), nil)
		return err == nil && count > 0
	})
	r.run(t, r.command(t, "n1.pid"))
	eventually(t, "the node is gone", func(context.Context) bool { return !inUse(r.host + "10") })
}

func holdInvoices(t *testing.T, ns *flotilla.Namespace) *flotilla.Lock {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	lock, err := ns.Locks.Acquire(ctx, "invoices", &flotilla.AcquireOptions{TTL: patience})
	require.NoError(t, err)
	return lock
}

// awaitLeader waits until one of the candidates is the leader, and returns it.
func awaitLeader(t *testing.T, ns *flotilla.Namespace, candidates ...worker) worker {
	t.Helper()
	at := -1
	eventually(t, "a worker is the leader", func(ctx context.Context) bool {
		leader, err := ns.Elections.Leader(ctx, "reporter")
		at = slices.IndexFunc(candidates, func(w worker) bool { return w.name == string(leader.Value) })
		return err == nil && at >= 0
	})
	return candidates[at]
}

// awaitReport waits for a report from the sample application. A report appears only if the schedule, leader election and service
// discovery all work.
func awaitReport(t *testing.T, ns *flotilla.Namespace, orders, workers int) {
	t.Helper()
	want := fmt.Sprintf("orders %d, workers %d", orders, workers)
	eventually(t, "the report is "+want, func(ctx context.Context) bool {
		report, err := ns.KV.Get(ctx, "report", nil)
		return err == nil && string(report.Value) == want
	})
}

// requirePrinted checks that the workers print the lines that the page shows, apart from their numbers.
func requirePrinted(t *testing.T, shown string, workers ...worker) {
	t.Helper()
	for line := range strings.Lines(shown) {
		pattern := regexp.MustCompile(regexp.MustCompile(`\d+`).ReplaceAllLiteralString(line, `\d+`))
		eventually(t, "a worker prints "+line, func(context.Context) bool {
			return slices.ContainsFunc(workers, func(w worker) bool {
				printed, err := os.ReadFile(w.log)
				return err == nil && pattern.Match(printed)
			})
		})
	}
}

// requireRecordedOnce checks that each order was written once, with its own invoice number, and that the queue is empty.
func requireRecordedOnce(t *testing.T, ns *flotilla.Namespace) {
	t.Helper()
	var invoices, want []int
	for first, last := range map[int]int{101: 103, 201: 208, 301: 312} {
		for id := first; id <= last; id++ {
			order, err := ns.KV.Get(t.Context(), fmt.Sprintf("orders/%d", id), nil)
			require.NoError(t, err)
			require.EqualValues(t, 1, order.Version, order.Key)
			var invoice, price int
			_, err = fmt.Sscanf(string(order.Value), "invoice %d, price %d", &invoice, &price)
			require.NoError(t, err)
			if id > 103 {
				require.Equal(t, 25, price, order.Key)
			}
			invoices, want = append(invoices, invoice), append(want, len(want)+1)
		}
	}
	require.ElementsMatch(t, want, invoices)

	queue, err := ns.Queue("orders").Info(t.Context())
	require.NoError(t, err)
	require.Zero(t, queue.Ready+queue.InFlight+queue.Delayed)
}

func eventually(t *testing.T, what string, condition func(context.Context) bool) {
	t.Helper()
	require.Eventually(t, func() bool { return condition(t.Context()) }, patience, poll, "timed out waiting until %s", what)
}
