package backup

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sync/errgroup"
)

// A set is a backup of a whole tenant, or of a whole cluster:
//
//	acme.20261220T114231Z/part-000001.zst       what the catalog knows of the tenant, as AdminService.ExportTenant answers it
//	                      manifest.json         the folders of the backups of its namespaces
//	_cluster.20261220T114231Z/part-000001.zst   the operators, as AdminService.ExportOperators answers them
//	                          manifest.json     the folders of the sets of its tenants
//
// Its members are backups like any other, each of a moment of its own. They are there before the set is (F1).

const (
	// clusterName begins the folders of sets of a cluster: no tenant has this name.
	clusterName = "_cluster"
	// folderTime is how the name of a folder ends.
	folderTime = "20060102T150405Z"
	// membersAtOnce is how many namespaces are worked on at the same time. An empty one waits for the disks of the cluster
	// most of the time, which sync for several at once.
	membersAtOnce = 8
	// largeAtOnce is how many of them may have more than largeBytes: each holds parts of partBytes in memory, several times over.
	largeAtOnce = 2
	largeBytes  = 1 << 20
)

// IsSet reports whether this is a backup of a tenant, or of a cluster.
func (m *Manifest) IsSet() bool { return m.Namespace == "" }

// folderName is how the folder of a backup begins.
func folderName(tenant, namespace string) string {
	switch {
	case tenant == "":
		return clusterName
	case namespace == "":
		return tenant
	default:
		return tenant + "." + namespace
	}
}

// nameOf is how the folder of a backup begins, or "" for other folders.
func nameOf(folder string) string {
	i := max(strings.LastIndexByte(folder, '.'), 0)
	if _, err := time.Parse("."+folderTime, folder[i:]); err != nil {
		return ""
	}
	return folder[:i]
}

// saveSet writes a set whose members are there.
func (c *Carrier) saveSet(ctx context.Context, cluster, tenant string, now time.Time, state []byte, members members) (*Found, error) {
	w, err := Create(ctx, c.Place, c.Keys, tenant, "", now)
	if err != nil {
		return nil, err
	}
	set := &Found{Folder: w.Folder()}
	if set.Manifest, err = finishSet(ctx, w, state, members, End{Time: now.UTC(), Source: cluster}); err != nil {
		return nil, errors.Join(err, w.Discard(context.WithoutCancel(ctx)))
	}
	return set, nil
}

// finishSet writes what a set has besides its members, and its manifest.
func finishSet(ctx context.Context, w *Writer, state []byte, members members, end End) (*Manifest, error) {
	w.manifest.Members, w.manifest.Missing = members.folders, members.missing
	if err := w.Add(ctx, nil, append(binary.AppendUvarint(nil, uint64(len(state))), state...)); err != nil {
		return nil, err
	}
	return w.Finish(ctx, end)
}

// stateOf reads what a set has besides its members.
func (c *Carrier) stateOf(ctx context.Context, set *Found) (state []byte, err error) {
	if set.unpacked != nil {
		return set.unpacked.record.GetState(), nil
	}
	var parts []partOf
	for _, p := range set.Parts {
		parts = append(parts, partOf{p, set})
	}
	for rows, err := range rowsOf(ctx, c.Place, c.Keys, parts, rowsBytesMax) {
		if err != nil {
			return nil, err
		}
		size, n := binary.Uvarint(rows)
		if state != nil || size != uint64(len(rows)-n) {
			return nil, &DamagedError{File: set.Folder + "/" + manifestName, Why: "is not the manifest of a tenant or cluster backup"}
		}
		state = rows[n:]
	}
	return state, nil
}

// foldersByName are the folders of backups by how their names begin, the oldest first.
func foldersByName(ctx context.Context, place Place) (map[string][]string, error) {
	folders, err := place.Folders(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	slices.Sort(folders)
	found := make(map[string][]string)
	for _, folder := range folders {
		if name := nameOf(folder); name != "" {
			found[name] = append(found[name], folder)
		}
	}
	return found, err
}

// newest opens the last one of some folders that a cluster has made, and that is not being written, or was cut short; nil if there is
// none. Those that cannot be read are passed over, and told: whatever became of them, there is to be a next one.
func (c *Carrier) newest(ctx context.Context, folders []string, cluster string) (*Found, error) {
	for _, folder := range slices.Backward(folders) {
		m, err := Open(ctx, c.Place, folder)
		_, unusable := errors.AsType[*StoreError](err)
		switch {
		case unusable || ctx.Err() != nil:
			return nil, errors.Join(err, ctx.Err())
		case err == nil && m.Cluster() == cluster:
			return &Found{Folder: folder, Manifest: m}, nil
		case err != nil && !errors.Is(err, ErrUnfinished) && c.Trouble != nil:
			c.Trouble(fmt.Errorf("skipping an unreadable backup: %w", err))
		}
	}
	return nil, nil
}

// A ClustersError says that several clusters have backed up to a place. The newest set of all may be that of a new cluster, which has
// nothing yet.
type ClustersError struct {
	// Newest are the folders of the newest set of each, the newest first.
	Newest []string
}

func (e *ClustersError) Error() string {
	return fmt.Sprintf("it has backups of %d clusters: %s", len(e.Newest), strings.Join(e.Newest, ", "))
}

// NewestSet finds the newest set of a tenant, or of a cluster if that is "". It returns ErrNoBackup if there is none, and a
// *ClustersError if there are some of several clusters.
func NewestSet(ctx context.Context, place Place, tenant string) (*Found, error) {
	folders, err := foldersByName(ctx, place)
	if err != nil {
		return nil, err
	}
	list, err := openAll(ctx, place, folders[folderName(tenant, "")])
	if err != nil {
		return nil, err
	}
	return newestSet(list, tenant)
}

// newestSet chooses among the sets of a tenant, the oldest first.
func newestSet(list []Found, tenant string) (*Found, error) {
	var set *Found
	var newest, clusters []string
	for i := range slices.Backward(list) {
		b := &list[i]
		switch {
		case errors.Is(b.Err, ErrUnfinished):
		case set == nil && b.Err != nil:
			return nil, b.Err
		case b.Err == nil && !slices.Contains(clusters, b.Cluster()):
			set = cmp.Or(set, b)
			newest, clusters = append(newest, b.Folder), append(clusters, b.Cluster())
		}
	}
	switch {
	case len(clusters) > 1:
		return nil, &ClustersError{Newest: newest}
	case set != nil:
		set.Newest = true
		return set, nil
	case tenant == "":
		return nil, &noneError{of: "the whole cluster"}
	default:
		return nil, &noneError{of: "the whole tenant " + tenant}
	}
}

// Within finds the set of a tenant, or the backup of a namespace, among what a set is made of. It returns ErrNoBackup if it is not
// there.
func Within(ctx context.Context, place Place, set *Found, tenant, namespace string) (*Found, error) {
	for _, name := range []string{tenant, folderName(tenant, namespace)} {
		if nameOf(set.Folder) == name {
			continue
		}
		i := slices.IndexFunc(set.Members, func(folder string) bool { return nameOf(folder) == name })
		if i < 0 {
			return nil, fmt.Errorf("%s: %w", set.Folder, &noneError{of: strings.Replace(name, ".", "/", 1)})
		}
		member, err := Open(ctx, place, set.Members[i])
		if err != nil {
			return nil, err
		}
		set = &Found{Folder: set.Members[i], Manifest: member}
	}
	return set, nil
}

// WithMembers adds to a list what its sets are made of and it does not have. A member that is not there is listed with an error.
func WithMembers(ctx context.Context, place Place, list []Found) []Found {
	listed := make(map[string]bool, len(list))
	for _, b := range list {
		listed[b.Folder] = true
	}
	for i := 0; i < len(list); i++ { // it grows
		if list[i].Err != nil {
			continue
		}
		needed := list[i].Members
		if list[i].Packed != nil && list[i].Base != "" { // whose members are its own too
			needed = append(slices.Clip(needed), list[i].Base)
		}
		for _, folder := range needed {
			if listed[folder] {
				continue
			}
			m, err := Open(ctx, place, folder)
			if errors.Is(err, ErrUnfinished) {
				err = isMissing(folder, &list[i])
			}
			list, listed[folder] = append(list, Found{Folder: folder, Manifest: m, Err: err}), true
		}
	}
	return list
}

func isMissing(member string, set *Found) error {
	return &DamagedError{File: member, Why: "is missing, but " + set.Folder + " depends on it"}
}

// noneError is an ErrNoBackup that says of what a place, or a set, has none.
type noneError struct{ of string }

func (e *noneError) Error() string { return "it has no backup of " + e.of }

func (*noneError) Unwrap() error { return ErrNoBackup }

// MemberError says which tenant or namespace a set fails with.
type MemberError struct {
	// Member is a tenant, or TENANT/NAMESPACE.
	Member string
	// Err is why.
	Err error
}

func (e *MemberError) Error() string {
	if answered, ok := errors.AsType[*connect.Error](e.Err); ok {
		return e.Member + ": " + answered.Message()
	}
	return e.Member + ": " + e.Err.Error()
}

func (e *MemberError) Unwrap() error { return e.Err }

// A crew works on the namespaces of a set, some at the same time.
type crew struct {
	carrier *Carrier
	places  chan struct{}
	large   chan struct{}
	trouble sync.Once

	mu sync.Mutex
	// done is how many namespaces are done, of all, and moved what was moved for them.
	done, all, moved uint64
}

func newCrew(c *Carrier, namespaces uint64) *crew {
	return &crew{carrier: c, places: make(chan struct{}, membersAtOnce), large: make(chan struct{}, largeAtOnce), all: namespaces}
}

// each does something with all members of a list until one fails.
func each[M any](ctx context.Context, list []M, do func(ctx context.Context, i int, member M) error) error {
	working, ctx := errgroup.WithContext(ctx)
	working.SetLimit(membersAtOnce)
	for i, member := range list {
		working.Go(func() error { return do(ctx, i, member) })
	}
	return working.Wait()
}

// work has one of the crew do something, once there is a place.
func (c *crew) work(ctx context.Context, do func(*Carrier) error) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case c.places <- struct{}{}:
	}
	defer func() { <-c.places }()
	one, before := *c.carrier, uint64(0)
	one.large = c.large
	one.Progress = func(done, _ uint64, what string) {
		c.progress(0, max(done, before)-before, what)
		before = max(done, before)
	}
	if told := c.carrier.Trouble; told != nil {
		one.Trouble = func(err error) { c.trouble.Do(func() { told(err) }) }
	}
	return do(&one)
}

// expect says that there will be at least this many namespaces.
func (c *crew) expect(namespaces int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = max(c.all, uint64(namespaces))
}

// progress tells how far all are together.
func (c *crew) progress(namespaces, moved uint64, what string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.done += namespaces
	c.moved += moved
	c.carrier.progress(c.done, max(c.all, c.done), fmt.Sprintf("namespaces, %d %s", c.moved, what))
}
