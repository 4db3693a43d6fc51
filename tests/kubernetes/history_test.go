package kubernetes

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
)

// TestControlPlaneWorksWhileItsHistoryIsShortened runs kube-apiserver on the standard plan, with a history budget so small that its
// history is shortened to the minimum and its writes are slowed. The store's clock runs fast, so that revisions age within seconds.
func TestControlPlaneWorksWhileItsHistoryIsShortened(t *testing.T) {
	const (
		// The store follows a step of its clock immediately if it is below 90 seconds.
		clockStep = 80 * time.Second
		// A list continues after this many steps, which is just under ten minutes.
		listSteps   = 7
		shortenings = 6
	)
	faults := filepath.Join(t.TempDir(), "faults")
	store := startStore(t, []string{"FLOTILLA_FAULTS=" + faults}, "--plan", "standard")
	// Secrets have no watch cache, so their lists and watches reach the store.
	s := startServerOn(t, store, "--etcd-compaction-interval", "30s", "--watch-cache-sizes", "secrets#0")
	secrets := newObjects(t, s, "secrets", "Secret")
	kinds := []*objects{secrets, newObjects(t, s, "configmaps", "ConfigMap")}
	stale := secrets.beginList()
	store.run(t, "tenant", "set-limits", "dev", "--limit", "total_history_bytes_max=65536")

	var ahead time.Duration
	shortened := func() int { return strings.Count(store.output(), "shortened the history of a tenant") }
	until(t, "the history was shortened repeatedly", func() bool {
		lists := []*pagedList{kinds[0].beginList(), kinds[1].beginList()}
		for range listSteps {
			ahead += clockStep
			require.NoError(t, os.WriteFile(faults+".next", fmt.Appendf(nil, `{"clock_step_seconds": %d}`, int(ahead.Seconds())), 0o600))
			require.NoError(t, os.Rename(faults+".next", faults))
			<-time.After(100 * time.Millisecond) // the store reads the file at most every 50 ms
			for _, kind := range kinds {
				kind.update()
			}
		}
		for _, list := range lists {
			list.finish()
		}
		return shortened() >= shortenings
	})
	require.Regexp(t, `history_seconds .*warning`, store.run(t, "quota", "list"))

	// Lost history gets the errors on which Kubernetes clients list again.
	_, err := secrets.List(t.Context(), metav1.ListOptions{Limit: pageSize, Continue: stale.page.GetContinue()})
	require.True(t, apierrors.IsResourceExpired(err), "a list of lost history: %v", err)
	late, err := secrets.Watch(t.Context(), metav1.ListOptions{ResourceVersion: stale.page.GetResourceVersion()})
	require.NoError(t, err)
	defer late.Stop()
	require.True(t, apierrors.IsResourceExpired(apierrors.FromObject(nextEvent(t, late).Object)))

	// The clock now runs normally, so only the compaction of kube-apiserver can remove a new revision.
	recent := secrets.beginList().page.GetResourceVersion()
	until(t, "kube-apiserver has compacted", func() bool {
		for _, kind := range kinds {
			kind.update()
		}
		_, err = secrets.List(t.Context(), metav1.ListOptions{ResourceVersion: recent, ResourceVersionMatch: metav1.ResourceVersionMatchExact})
		return err != nil
	})
	require.True(t, apierrors.IsResourceExpired(err), "a list of compacted history: %v", err)
	require.NoError(t, s.RESTClient().Get().AbsPath("/readyz").Do(t.Context()).Error())
	for _, kind := range kinds {
		kind.beginList().finish()
		t.Logf("%s: %d watched updates, %d paginated lists", kind.kind, kind.updates, kind.lists)
	}
	t.Logf("the history was shortened %d times in %s of the store's time", shortened(), ahead)
}

// run runs a command against the store, and returns its output.
func (s *store) run(t *testing.T, args ...string) string {
	t.Helper()
	command := start(t, "flotilla "+args[0], nil, flotilla, append(args, "--data-dir", s.dataDir)...)
	require.Zero(t, command.wait(t))
	return command.output()
}

const objectCount, pageSize = 20, 3

// objects holds the objects of one kind, and a watch that must deliver each of their changes.
type objects struct {
	dynamic.ResourceInterface
	t     *testing.T
	kind  string
	watch watch.Interface
	// versions maps the name of each object to its resource version.
	versions       map[string]string
	updates, lists int
}

func newObjects(t *testing.T, s *server, resource, kind string) *objects {
	t.Helper()
	o := &objects{t: t, kind: kind, versions: make(map[string]string)}
	o.ResourceInterface = s.dynamic.Resource(schema.GroupVersionResource{Version: "v1", Resource: resource}).Namespace(namespace)
	var last string
	for i := range objectCount {
		created, err := o.Create(t.Context(), o.object(i), metav1.CreateOptions{})
		require.NoError(t, err)
		last = created.GetResourceVersion()
		o.versions[created.GetName()] = last
	}
	var err error
	o.watch, err = o.Watch(t.Context(), metav1.ListOptions{ResourceVersion: last})
	require.NoError(t, err)
	t.Cleanup(o.watch.Stop)
	return o
}

func (o *objects) object(i int) *unstructured.Unstructured {
	object := &unstructured.Unstructured{Object: map[string]any{"apiVersion": "v1", "kind": o.kind}}
	object.SetName(fmt.Sprint("object-", i))
	object.SetAnnotations(map[string]string{"text": fmt.Sprintf("%1000d", o.updates)})
	object.SetResourceVersion(o.versions[object.GetName()])
	return object
}

// update changes the next object, and waits for its event.
func (o *objects) update() {
	o.t.Helper()
	o.updates++
	updated, err := o.Update(o.t.Context(), o.object(o.updates%objectCount), metav1.UpdateOptions{})
	require.NoError(o.t, err)
	o.versions[updated.GetName()] = updated.GetResourceVersion()
	require.Equal(o.t, watch.Event{Type: watch.Modified, Object: updated}, nextEvent(o.t, o.watch))
}

func nextEvent(t *testing.T, w watch.Interface) (event watch.Event) {
	t.Helper()
	select {
	case event = <-w.ResultChan():
	case <-time.After(patience):
	}
	require.NotNil(t, event.Object, "the watch has ended or stalled")
	return event
}

// A pagedList is a list in progress. All of its pages must show the versions from when it began.
type pagedList struct {
	of   *objects
	page *unstructured.UnstructuredList
	want map[string]string
}

func (o *objects) beginList() *pagedList {
	o.t.Helper()
	page, err := o.List(o.t.Context(), metav1.ListOptions{Limit: pageSize})
	require.NoError(o.t, err)
	require.NotEmpty(o.t, page.GetContinue())
	return &pagedList{o, page, maps.Clone(o.versions)}
}

func (l *pagedList) finish() {
	t, listed := l.of.t, make(map[string]string)
	t.Helper()
	for {
		for _, item := range l.page.Items {
			listed[item.GetName()] = item.GetResourceVersion()
		}
		if l.page.GetContinue() == "" {
			break
		}
		var err error
		l.page, err = l.of.List(t.Context(), metav1.ListOptions{Limit: pageSize, Continue: l.page.GetContinue()})
		require.NoError(t, err)
	}
	require.Equal(t, l.want, listed)
	l.of.lists++
}
