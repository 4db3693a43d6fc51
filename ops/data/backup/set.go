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
//	acme.20261220T114231Z/part-000001.zst       the tenant's catalog records, from AdminService.ExportTenant
//	                      manifest.json         the folders of its namespace backups
//	_cluster.20261220T114231Z/part-000001.zst   the operators, from AdminService.ExportOperators
//	                          manifest.json     the folders of its tenant sets, and of its records (records.go)
//
// Members are ordinary backups, each taken at a different time. They are written before the set's manifest (F1).

const (
	// clusterName is the folder prefix of cluster sets. It is not a valid tenant name.
	clusterName = "_cluster"
	// folderTime is the time layout of a folder's suffix.
	folderTime = "20060102T150405Z"
	// membersAtOnce is the concurrency limit for namespaces. An empty namespace mostly waits for disk syncs, which
	// concurrent requests share.
	membersAtOnce = 8
	// largeAtOnce limits the namespaces above largeBytes, because each buffers several times partBytes.
	largeAtOnce = 2
	largeBytes  = 1 << 20
)

// IsSet reports whether this is a backup of a tenant, or of a cluster.
func (m *Manifest) IsSet() bool { return m.Namespace == "" }

// folderName returns the prefix of a backup's folder.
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

// nameOf returns the prefix of a backup's folder, or "" for an unrelated folder.
func nameOf(folder string) string {
	i := max(strings.LastIndexByte(folder, '.'), 0)
	if _, err := time.Parse("."+folderTime, folder[i:]); err != nil {
		return ""
	}
	return folder[:i]
}

// timeOf returns the time in a folder's name, or zero for an unrelated folder.
func timeOf(folder string) time.Time {
	at, _ := time.Parse("."+folderTime, folder[len(nameOf(folder)):])
	return at
}

// beginSet writes a set's catalog state. From then on, a prune keeps the backups that the set may use.
func (c *Copier) beginSet(ctx context.Context, tenant string, now time.Time, state []byte) (*Writer, error) {
	w, err := Create(ctx, c.Place, c.Keys, tenant, "", now)
	if err != nil {
		return nil, err
	}
	w.rows.add(append(binary.AppendUvarint(nil, uint64(len(state))), state...))
	if err := w.flush(ctx, &w.rows); err != nil {
		return nil, w.abort(ctx, err)
	}
	return w, nil
}

// abort discards a backup that has failed, and returns the cause.
func (w *Writer) abort(ctx context.Context, cause error) error {
	if err := w.Discard(context.WithoutCancel(ctx)); err != nil {
		return errors.Join(cause, err)
	}
	return cause
}

// finishSet writes the manifest of a set whose members have been written.
func finishSet(ctx context.Context, w *Writer, members members, end End) (*Found, error) {
	w.manifest.Members, w.manifest.Missing, w.manifest.Stale = members.folders, members.missing, members.stale
	w.manifest.Sources = members.sources
	if members.finish != nil {
		if err := members.finish(ctx, &w.manifest); err != nil {
			return nil, err
		}
	}
	made, err := w.finishIfIntact(ctx, end)
	if err != nil {
		return nil, err
	}
	return &Found{Folder: w.Folder(), Manifest: made}, nil
}

// stateOf reads a set's catalog state.
func (c *Copier) stateOf(ctx context.Context, set *Found) (state []byte, err error) {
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

// foldersByName groups the backup folders by prefix, oldest first.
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

// newest returns the cluster's last complete backup among folders, or nil. Unreadable backups are reported and
// skipped, so that they cannot block new backups. Future-dated backups are skipped too.
func (c *Copier) newest(ctx context.Context, folders []string, cluster string) (*Found, error) {
	for _, folder := range slices.Backward(folders) {
		m, err := Open(ctx, c.Place, folder)
		_, unusable := errors.AsType[*StoreError](err)
		switch {
		case unusable || ctx.Err() != nil:
			return nil, errors.Join(err, ctx.Err())
		case err == nil && m.Cluster() == cluster && !inFuture(m.Time, c.now()):
			return &Found{Folder: folder, Manifest: m}, nil
		case err != nil && !errors.Is(err, ErrUnfinished) && !errors.Is(err, ErrArchived) && c.Trouble != nil:
			c.Trouble(fmt.Errorf("skipping an unreadable backup: %w", err))
		}
	}
	return nil, nil
}

// A ClustersError means that a location has backups from several clusters. The newest set is not a safe
// default, because it may be from a new, empty cluster.
type ClustersError struct {
	// Newest lists the folder of each cluster's newest set, newest first.
	Newest []string
}

func (e *ClustersError) Error() string {
	return fmt.Sprintf("it has backups of %d clusters: %s", len(e.Newest), strings.Join(e.Newest, ", "))
}

// NewestSet returns the newest set of a tenant, or of the cluster if tenant is "". It returns ErrNoBackup if
// there is none, and a *ClustersError if the sets are from several clusters.
func NewestSet(ctx context.Context, place Place, tenant string) (*Found, error) {
	folders, err := foldersByName(ctx, place)
	if err != nil {
		return nil, err
	}
	list, err := openAll(ctx, place, folders[folderName(tenant, "")])
	if err != nil {
		return nil, err
	}
	list, skipped, err := (&Copier{Place: place}).SkipFutureDated(ctx, list, "", tenant, "")
	if err != nil {
		return nil, err
	}
	return newestSet(list, tenant, skipped)
}

// newestSet selects from a list that is sorted oldest first.
func newestSet(list []Found, tenant string, futureDated []string) (*Found, error) {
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
		set.Newest, set.FutureDated = true, futureDated
		return set, nil
	case tenant == "":
		return nil, &noneError{of: "the whole cluster"}
	default:
		return nil, &noneError{of: "the whole tenant " + tenant}
	}
}

// Within finds a tenant set or namespace backup among the members of a set, or returns ErrNoBackup.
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

// WithMembers appends the members of the listed sets, without duplicates. A missing member is listed with an error.
func WithMembers(ctx context.Context, place Place, list []Found) []Found {
	listed := make(map[string]bool, len(list))
	for _, b := range list {
		listed[b.Folder] = true
	}
	for i := 0; i < len(list); i++ { // the loop appends to list
		if list[i].Err != nil {
			continue
		}
		needed := list[i].contents()
		if list[i].Packed != nil && list[i].Base != "" { // a packed set inherits its base's members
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

// noneError is an ErrNoBackup that names what was not found.
type noneError struct{ of string }

func (e *noneError) Error() string { return "it has no backup of " + e.of }

func (*noneError) Unwrap() error { return ErrNoBackup }

// MemberError identifies the tenant or namespace of a set that failed.
type MemberError struct {
	// Member is a tenant, or TENANT/NAMESPACE.
	Member string
	// Err is the cause.
	Err error
}

func (e *MemberError) Error() string {
	if apiErr, ok := errors.AsType[*connect.Error](e.Err); ok {
		return e.Member + ": " + apiErr.Message()
	}
	return e.Member + ": " + e.Err.Error()
}

func (e *MemberError) Unwrap() error { return e.Err }

// A pool processes the namespaces of a set with limited concurrency.
type pool struct {
	copier  *Copier
	slots   chan struct{}
	large   chan struct{}
	trouble sync.Once

	mu sync.Mutex
	// done and all count namespaces. moved counts the keys or bytes copied.
	done, all, moved uint64
}

func newPool(c *Copier, namespaces uint64) *pool {
	return &pool{copier: c, slots: make(chan struct{}, membersAtOnce), large: make(chan struct{}, largeAtOnce), all: namespaces}
}

// each calls do concurrently for the members of a list. The first error cancels the other calls.
func each[M any](ctx context.Context, list []M, do func(ctx context.Context, i int, member M) error) error {
	working, ctx := errgroup.WithContext(ctx)
	working.SetLimit(membersAtOnce)
	for i, member := range list {
		working.Go(func() error { return do(ctx, i, member) })
	}
	return working.Wait()
}

// work waits for a slot, and calls do with a Copier of its own.
func (c *pool) work(ctx context.Context, do func(*Copier) error) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case c.slots <- struct{}{}:
	}
	defer func() { <-c.slots }()
	one, before := *c.copier, uint64(0)
	one.large = c.large
	one.Progress = func(done, _ uint64, what string) {
		c.progress(0, max(done, before)-before, what)
		before = max(done, before)
	}
	if report := c.copier.Trouble; report != nil {
		one.Trouble = func(err error) { c.trouble.Do(func() { report(err) }) }
	}
	return do(&one)
}

// expect raises the expected number of namespaces.
func (c *pool) expect(namespaces int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = max(c.all, uint64(namespaces))
}

// progress adds to the combined progress and reports it.
func (c *pool) progress(namespaces, moved uint64, what string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.done += namespaces
	c.moved += moved
	c.copier.progress(c.done, max(c.all, c.done), fmt.Sprintf("namespaces, %d %s", c.moved, what))
}
