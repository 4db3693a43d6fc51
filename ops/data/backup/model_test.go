package backup_test

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/flotillakv/flotilla/ops/data/backup"
)

// Two clusters share a bucket. Their backup and prune jobs interleave call by call, and can stall or be killed. Meanwhile namespaces
// change, fail, move between the clusters and are deleted. As long as a backup is listed, it must restore each namespace to a state that
// the namespace had during the backup. Namespaces that the backup reported as failed can be older or lost, but never
// come from another namespace. The bucket keeps listing deleted folders, and sometimes archives old files.
//
// A seed determines the whole schedule. FLOTILLA_SEED is the first seed, and FLOTILLA_BACKUP_SEEDS the number of seeds.
func TestBackupsRestoreWhatTheModelHeld(t *testing.T) {
	t.Parallel()
	first, err := strconv.ParseUint(cmp.Or(os.Getenv("FLOTILLA_SEED"), "1"), 10, 64)
	require.NoError(t, err)
	seeds, err := strconv.ParseUint(cmp.Or(os.Getenv("FLOTILLA_BACKUP_SEEDS"), "8"), 10, 64)
	require.NoError(t, err)
	for i := range seeds {
		t.Run(fmt.Sprint("seed ", first+i), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runModel(t, first+i) })
		})
	}
}

const modelJobs = 60

type model struct {
	t           *testing.T
	random      *rand.Rand
	objects     *memoryObjects
	wrongClocks bool

	// mu protects the fields below, the clusters and the jobs. The test holds it except while it lets the jobs run.
	mu            sync.Mutex
	clusters      [2]*modelCluster
	jobs          []*job
	current       *job
	step, started int
	// archived is the number of jobs that had started when files were last archived.
	archived int
	backups  []*modelBackup
	trace    []string
}

// modelBackup is a backup that a job has completed.
type modelBackup struct {
	job *job
	// failed lists the tenants and namespaces of the backup set that the job reported as missing or stale.
	failed   []string
	restored *restoreTarget
}

func runModel(t *testing.T, seed uint64) {
	t.Helper()
	m := &model{t: t, random: rand.New(rand.NewPCG(seed, 0)), objects: newMemoryObjects(), wrongClocks: seed&2 != 0}
	m.mu.Lock()
	defer m.stop(seed)
	for i, id := range []string{"east", "west"} {
		m.clusters[i] = &modelCluster{id: id, packed: seed>>(2*i)&1 != 0, namespaces: make(map[string]*modelNamespace), departed: make(map[string]bool)}
	}
	for _, name := range modelNamespaces {
		m.write(m.clusters[0], name)
	}
	for ; m.started < modelJobs || len(m.jobs) > 0; m.step++ {
		if len(m.jobs) == 0 {
			m.pass(pick(m, time.Second, time.Hour, 25*time.Hour))
			if m.oneIn(8) {
				m.note("old files are archived")
				m.objects.archive(48*time.Hour, m.oneIn(2))
				m.archived = m.started
			}
		}
		if m.started < modelJobs && len(m.jobs) < 4 && (len(m.jobs) == 0 || m.oneIn(50)) {
			m.startJobs()
		}
		if m.oneIn(12) {
			m.disturb()
		}
		m.advance()
		m.check()
	}
	place := backup.BucketOn(m.objects)
	list, err := backup.List(t.Context(), place)
	require.NoError(t, err)
	for _, b := range list {
		written, err := place.Written(t.Context(), b.Folder)
		require.NoError(t, err)
		require.NotZero(t, written, "violated: %s is listed after it was deleted", b.Folder)
	}
}

func pick[T any](m *model, among ...T) T { return among[m.random.IntN(len(among))] }

func (m *model) oneIn(n int) bool { return m.random.IntN(n) == 0 }

func (m *model) note(what ...any) {
	m.trace = append(m.trace, time.Now().UTC().Format("0102T150405 ")+fmt.Sprintln(what...))
}

// pass advances the fake clock, and waits until all jobs are blocked.
func (m *model) pass(d time.Duration) {
	m.mu.Unlock()
	defer m.mu.Lock()
	<-time.After(d)
	synctest.Wait()
}

// stop ends the jobs that are still running after a test failure.
func (m *model) stop(seed uint64) {
	defer m.mu.Unlock()
	if m.t.Failed() {
		m.t.Logf("%s\nrerun with FLOTILLA_SEED=%d FLOTILLA_BACKUP_SEEDS=1", strings.Join(m.trace[max(len(m.trace)-500, 0):], ""), seed)
	}
	for _, j := range m.jobs {
		j.killed, j.stalledUntil = true, 0
	}
	for ; slices.ContainsFunc(m.jobs, func(j *job) bool { return j.check == nil }); m.step++ {
		m.advance()
	}
	m.pass(time.Minute)
}

// advance lets one job make one call. It usually picks the same job again, so that a whole backup can run between two calls of a prune
// job.
func (m *model) advance() {
	ready := slices.DeleteFunc(slices.Clone(m.jobs), func(j *job) bool { return len(j.waiting) == 0 || j.stalledUntil > m.step })
	if len(ready) == 0 {
		m.pass(5 * time.Second)
		return
	}
	if !slices.Contains(ready, m.current) || m.oneIn(6) {
		m.current = pick(m, ready...)
	}
	j := m.current
	slices.SortFunc(j.waiting, func(a, b turn) int { return strings.Compare(a.call, b.call) })
	i := m.random.IntN(len(j.waiting))
	next := j.waiting[i]
	if m.oneIn(150) || strings.HasSuffix(next.call, "manifest.json") && m.oneIn(20) {
		j.stalledUntil = m.step + m.random.IntN(250)
		return
	}
	if !strings.HasPrefix(next.call, "list ") || next.call == "list " {
		m.note(j.name, next.call)
	}
	j.waiting = slices.Delete(j.waiting, i, i+1)
	close(next.resume)
	m.pass(pick(m, 0, 0, 0, 400*time.Millisecond))
}

func (m *model) skew() time.Duration {
	if !m.wrongClocks || m.oneIn(2) {
		return 0
	}
	return pick(m, -9000*time.Hour, -30*time.Hour, -10*time.Minute, time.Minute, 10*time.Minute, 30*time.Hour, 9000*time.Hour)
}

// disturb makes a random change to a cluster.
func (m *model) disturb() {
	i, name := m.random.IntN(2), pick(m, modelNamespaces...)
	c, other := m.clusters[i], m.clusters[1-i]
	switch n, choice := c.namespaces[name], m.random.IntN(16); {
	case choice == 0:
		c.skew = m.skew()
	case choice == 1:
		if len(m.jobs) > 0 && m.oneIn(6) {
			j := pick(m, m.jobs...)
			j.killed = true
			m.note(j.name, "is killed")
		}
	case n == nil:
		m.write(c, name)
	case n.broken:
		n.broken = false
	case n.departing && choice < 5: // the move is undone
		n.departing = false
	case n.departing:
		m.put(other, name, &modelNamespace{source: fmt.Sprint(other.id, "/", len(other.changes)), history: n.history, large: n.large, unreadSince: time.Now()})
		m.put(c, name, nil)
		c.departed[name] = true
	case choice == 2:
		m.put(c, name, nil)
	case choice == 3:
		n.broken = true
	case choice < 6 && n.reader == nil:
		n.departing = true
		m.put(c, name, n)
	default:
		m.write(c, name)
	}
}

func (m *model) write(c *modelCluster, name string) {
	n := cmp.Or(c.namespaces[name], &modelNamespace{source: fmt.Sprint(c.id, "/", len(c.changes))})
	n.history += string(protowire.AppendString(nil, fmt.Sprint("write ", m.step)))
	n.large, n.unreadSince = !m.oneIn(3), cmp.Or(n.unreadSince, time.Now())
	m.put(c, name, n)
}

func (m *model) put(c *modelCluster, name string, n *modelNamespace) {
	c.namespaces[name], c.departed[name], c.changes = n, false, append(c.changes, name)
	for _, j := range m.jobs {
		if j.on == c && j.held[name] != nil {
			j.held[name] = append(j.held[name], n.data())
		}
	}
}

func (m *model) startJobs() {
	ctx, c := m.t.Context(), m.clusters[pick(m, 0, 0, 1)]
	name, incremental := pick(m, modelNamespaces...), !m.oneIn(3)
	rules := pick(m, backup.Rules{Last: 1}, backup.Rules{Last: 1}, backup.Rules{Last: 2}, backup.Rules{Within: time.Hour}, backup.Rules{Daily: 2})
	switch m.random.IntN(9) {
	case 0: // both clusters have the same schedule
		m.startAutomatic(m.clusters[0], rules)
		m.startAutomatic(m.clusters[1], rules)
	case 1:
		m.startAutomatic(c, rules)
	case 2, 3:
		m.startBackup(c, "", func(c *backup.Copier) (*backup.Found, error) {
			made, _, err := c.SaveCluster(ctx, incremental)
			return made, err
		})
	case 4:
		m.startBackup(c, path.Dir(name), func(c *backup.Copier) (*backup.Found, error) { return c.SaveTenant(ctx, path.Dir(name), incremental) })
	case 5, 6: // start an incremental chain for later backup sets to extend; a set never starts a chain for such a small namespace
		m.startBackup(c, name, func(c *backup.Copier) (*backup.Found, error) {
			list, err := backup.List(ctx, c.Place)
			if err != nil {
				return nil, err
			}
			return c.Save(ctx, path.Dir(name), path.Base(name), backup.Latest(ctx, c.Place, list, path.Dir(name), path.Base(name)))
		})
	default:
		m.start(c, "prune", m.skew(), func(j *job, c *backup.Copier) func() {
			plan, err := backup.PlanPrune(ctx, c.Place, rules, j.now())
			if err == nil {
				err = backup.Prune(ctx, c.Place, plan, func(uint64, uint64, string) {})
			}
			return func() { require.NoError(m.t, err, j.name) }
		})
	}
}

// start runs a job, which backs up the namespaces whose names start with the scope argument. The run argument does the job's work, and
// returns a function that checks the job's outcome.
func (m *model) start(c *modelCluster, scope string, skew time.Duration, run func(*job, *backup.Copier) func()) {
	m.started++
	j := &job{model: m, number: m.started, on: c, skew: skew, held: make(map[string][]string), left: make(map[string]bool)}
	j.name = fmt.Sprintf("job %d (%s, %s, clock %v)", m.started, c.id, cmp.Or(scope, "all"), skew)
	for _, name := range modelNamespaces {
		if strings.HasPrefix(name, scope) {
			j.held[name] = []string{c.namespaces[name].data()}
		}
	}
	m.jobs = append(m.jobs, j)
	go func() {
		copier := &backup.Copier{Cluster: j, Place: backup.BucketOn(j)}
		copier.SetClock(j.now)
		check := run(j, copier)
		m.mu.Lock()
		defer m.mu.Unlock()
		j.check = check
	}()
	m.pass(0)
}

func (m *model) startBackup(c *modelCluster, scope string, save func(*backup.Copier) (*backup.Found, error)) {
	m.start(c, scope, m.skew(), func(j *job, c *backup.Copier) func() {
		made, err := save(c)
		return func() {
			if m.succeeded(j, err) {
				m.backups = append(m.backups, &modelBackup{job: j, failed: made.Failed()}) // the CLI reports failed members as an error
			}
		}
	})
}

// startAutomatic runs one round of a node's automatic backups, and checks the backup metrics.
func (m *model) startAutomatic(c *modelCluster, keep backup.Rules) {
	m.start(c, "", c.skew, func(j *job, copier *backup.Copier) func() {
		metrics := prometheus.NewRegistry()
		r := backup.NewRunner(copier, backup.Policy{Keep: keep}, func() bool { return true }, j.now, metrics, slog.New(slog.DiscardHandler))
		err := r.Attempt(m.t.Context())
		return func() {
			found := figures(m.t, metrics)
			for name, n := range c.namespaces {
				if n != nil && !n.unreadSince.IsZero() && !m.wrongClocks {
					require.GreaterOrEqual(m.t, found["flotilla_backup_age_seconds"]+0.001, time.Since(n.unreadSince).Seconds(), "violated: the age of %s hides %s", j.name, name)
				}
			}
			counted := found["flotilla_backup_failures_total"] > 0
			if !m.succeeded(j, err) {
				require.True(m.t, counted, "violated: the failure of %s is not counted", j.name)
			} else if set, err := backup.Open(m.t.Context(), backup.BucketOn(m.objects), j.wrote); err == nil {
				require.Equal(m.t, len(set.Failed()) > 0, counted, "violated: the failure count of %s", j.name)
				m.backups = append(m.backups, &modelBackup{job: j, failed: set.Failed()})
			}
		}
	})
}

// succeeded reports whether a job succeeded, and fails the test on any error that did not come from the cluster. A concurrent
// prune or backup must not make a backup fail.
func (m *model) succeeded(j *job, err error) bool {
	if m.note(j.name, "ends:", err); err != nil {
		require.ErrorAs(m.t, err, new(*connect.Error), "violated: %s was disturbed", j.name)
	}
	return err == nil
}

// check checks the jobs that have ended, and restores each backup that is new or whose files have changed.
func (m *model) check() {
	for _, j := range m.jobs {
		if j.check != nil && !j.killed {
			j.check()
		}
	}
	m.jobs = slices.DeleteFunc(m.jobs, func(j *job) bool { return j.check != nil })
	changed := m.objects.takeChanged()
	m.backups = slices.DeleteFunc(m.backups, func(b *modelBackup) bool {
		if b.restored == nil {
			return !m.restore(b)
		}
		for folder := range changed {
			if _, ok := b.restored.read.Load(folder); ok {
				return !m.restore(b)
			}
		}
		return false
	})
}

// restore restores a backup and compares the result with the model. It skips a backup that has been pruned.
func (m *model) restore(b *modelBackup) (listed bool) {
	ctx, j := m.t.Context(), b.job
	b.restored = &restoreTarget{Place: backup.BucketOn(m.objects), rows: make(map[string]string), lost: make(map[string]bool)}
	manifest, err := backup.Open(ctx, b.restored, j.wrote)
	if errors.Is(err, backup.ErrUnfinished) {
		return false
	}
	if err == nil {
		err = b.restored.restore(ctx, &backup.Found{Folder: j.wrote, Manifest: manifest})
	}
	if errors.Is(err, backup.ErrArchived) && j.number <= m.archived { // later backups must not depend on archived files
		return false
	}
	require.NoError(m.t, err, "violated: %s cannot be restored", j.wrote)
	for name, held := range j.held {
		switch rows := b.restored.rows[name]; {
		case !slices.Contains(b.failed, name) && !slices.Contains(b.failed, path.Dir(name)):
			require.Contains(m.t, held, rows, "violated: %s has the wrong data for %s", j.wrote, name)
			require.False(m.t, rows == "" && j.left[name], "violated: %s silently omits %s, which has moved", j.wrote, name)
		case rows != "":
			require.Contains(m.t, rows, j.on.id+"/", "violated: %s has another cluster's %s", j.wrote, name)
			require.True(m.t, slices.Contains(b.failed, path.Dir(name)) || slices.ContainsFunc(held, func(data string) bool {
				return sourceIn.FindString(data) == sourceIn.FindString(rows)
			}), "violated: %s has another namespace with the name %s", j.wrote, name)
		default:
			require.True(m.t, b.restored.lost[name] || b.restored.lost[path.Dir(name)] || slices.Contains(held, ""), "violated: %s restores without %s", j.wrote, name)
		}
	}
	return true
}

var sourceIn = regexp.MustCompile(`(east|west)/\d+`)
