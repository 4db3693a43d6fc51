package setaside

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/ops/data/backup"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// No real tenant has these names, because the prefix "flotilla-" is reserved.
const (
	// UnknownTenant is the tenant of exported namespaces whose names were not found. They are named by number.
	UnknownTenant = "flotilla-unknown"
	// SystemTenant is the tenant of the cluster's own namespaces, "catalog" and "ledger".
	SystemTenant = "flotilla-system"
)

const (
	// sourceMark is in the source of each exported backup. It keeps their history apart from the live namespace's.
	sourceMark = "/set-aside/"
	// scratchName is the directory of the temporary store.
	scratchName = ".flotilla-export"
	// readBytes is roughly how much of a namespace is read at a time.
	readBytes = 1 << 20
)

// Exported is the result of exporting one replica.
type Exported struct {
	Replica
	// Namespaces are the backups that hold its data.
	Namespaces []Namespace
	// Warnings are problems that did not stop the export.
	Warnings []string
	// Failure is why the export is incomplete, or nil. It names the replica's file.
	Failure error
}

// Namespace is an exported namespace.
type Namespace struct {
	ID           tenancy.NamespaceID
	Tenant, Name string
	// Folder is its backup, within the backup location.
	Folder         string
	Revision, Keys uint64
	// LastWrite is when a key was last written, or zero if that is unknown.
	LastWrite time.Time
}

type exporter struct {
	place    backup.Place
	scratch  string
	progress func(done, all uint64, what string)
	replicas []Replica
	// finished are the backups of earlier runs by source, and unfinished the folders that have no manifest.
	finished   map[string][]*backup.Found
	unfinished map[string]bool
	// names are those from set-aside replicas of the system shard, by the path of the replica that needs them.
	names map[string][]namespaces.Name
}

// Export writes a backup of each namespace in the replicas that List returned. It only reads their
// files, so the node may be running. It keeps the intact backups of an earlier run. A replica that
// fails has Failure set, and does not stop the others.
//
// It requires temporary disk space for one replica: in the destination, or in the system's temporary
// directory if the destination is a bucket.
func Export(ctx context.Context, replicas []Replica, to backup.Address, progress func(done, all uint64, what string)) ([]Exported, error) {
	place, err := backup.OpenPlace(ctx, to)
	if err != nil {
		return nil, err
	}
	scratch, release, err := claimScratch(place)
	if err != nil {
		return nil, err
	}
	defer release()
	e := &exporter{
		place: place, scratch: scratch, progress: progress, replicas: replicas,
		finished: make(map[string][]*backup.Found), unfinished: make(map[string]bool), names: make(map[string][]namespaces.Name),
	}
	if err := e.findEarlier(ctx, to); err != nil {
		return nil, err
	}
	results := make([]Exported, len(replicas))
	for i, r := range replicas { // the system shard comes first, and provides names for the others
		result := &results[i]
		if result.Replica, result.Failure = r, r.Err; r.Err == nil {
			result.Failure = e.replica(ctx, result)
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if err := result.Failure; err != nil && !strings.Contains(err.Error(), r.Path) {
			result.Failure = fmt.Errorf("export %s: %w", r.Path, err)
		}
	}
	return results, nil
}

// claimScratch returns the path for the temporary store. It locks a local destination, so that it
// can remove what a killed run left there.
func claimScratch(place backup.Place) (path string, release func(), err error) {
	local, ok := place.(backup.Dir)
	if !ok {
		parent, err := os.MkdirTemp("", "flotilla-export-")
		if err != nil {
			return "", nil, fmt.Errorf("an export to a bucket requires a temporary directory: %w: set TMPDIR, or export to a directory", err)
		}
		return filepath.Join(parent, scratchName), func() { _ = os.RemoveAll(parent) }, nil
	}
	if err := os.MkdirAll(string(local), 0o700); err != nil {
		return "", nil, fmt.Errorf("create the export directory: %w", err)
	}
	dir, err := os.Open(string(local))
	if err != nil {
		return "", nil, err
	}
	// Other errors mean that the file system cannot lock directories.
	if err := syscall.Flock(int(dir.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		return "", nil, errors.Join(fmt.Errorf("another export is writing to %s: wait until it has finished", local), dir.Close())
	}
	path = filepath.Join(string(local), scratchName)
	if err := os.RemoveAll(path); err != nil {
		return "", nil, errors.Join(err, dir.Close())
	}
	return path, func() { _ = dir.Close() }, nil
}

// findEarlier finds the backups of earlier runs. It rejects a location with regular backups, where a
// restore could pick an export by mistake, and pruning could delete it.
func (e *exporter) findEarlier(ctx context.Context, to backup.Address) error {
	list, err := backup.List(ctx, e.place)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	for i := range list {
		switch b := &list[i]; {
		case errors.Is(b.Err, backup.ErrUnfinished):
			e.unfinished[b.Folder] = true
		case b.Err != nil: // it is exported again under another name
		case strings.Contains(b.Source, sourceMark):
			e.finished[b.Source] = append(e.finished[b.Source], b)
		default:
			return fmt.Errorf("%s contains regular backups, such as %s: export to a separate location, so that a restore cannot confuse them", to, b.Folder)
		}
	}
	return nil
}

func (e *exporter) replica(ctx context.Context, result *Exported) error {
	r := result.Replica
	loading := fmt.Sprintf("bytes of shard %d read", r.Shard)
	return withState(ctx, r, e.scratch, func(bytes int64) { e.progress(uint64(bytes), uint64(r.Bytes), loading) }, func(s *state) error {
		if err := e.collectNames(r, s); err != nil {
			return err
		}
		ids, err := namespacesOf(ctx, r.Path)
		if err != nil {
			return err
		}
		at := r.SetAside
		if ms := s.shard.GetTimeMs(); ms > 0 {
			at = time.UnixMilli(int64(ms)).UTC()
		}
		stored, err := r.loadNames()
		if err != nil {
			result.Warnings = append(result.Warnings, err.Error())
		}
		names := namesAt(at, append(stored, e.names[r.Path]...))
		for i, id := range ids {
			counters := &internalv1.NamespaceState{}
			if err := errors.Join(ctx.Err(), s.read(id, counters)); err != nil {
				return err
			}
			ns := describe(id, names[id], counters)
			if counters.GetDrop() != nil {
				continue
			}
			if counters.GetMove().GetStage() == internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_COMING {
				result.Warnings = append(result.Warnings, fmt.Sprintf("%s/%s was skipped: it was still being copied to shard %d, which had accepted no writes for it", ns.Tenant, ns.Name, r.Shard))
				continue
			}
			progress := func(keys uint64) {
				e.progress(keys, ns.Keys, fmt.Sprintf("keys of namespace %d of %d in shard %d", i+1, len(ids), r.Shard))
			}
			if ns.Folder, err = e.namespace(ctx, r, s, ns, counters, at, progress); err != nil {
				return err
			}
			result.Namespaces = append(result.Namespaces, ns)
		}
		return nil
	})
}

// collectNames reads the names for all replicas of a cluster from its set-aside system shard.
func (e *exporter) collectNames(system Replica, s *state) error {
	if shards.ShardID(system.Shard) != shards.SystemShard {
		return nil
	}
	for _, r := range e.replicas {
		if r.Err != nil || r.ClusterID != system.ClusterID {
			continue
		}
		names, err := namespaces.StoredNamesOnShard(s.view.Namespace(tenancy.SystemNamespace), shards.ShardID(r.Shard))
		if err != nil {
			return err
		}
		e.names[r.Path] = append(e.names[r.Path], names...)
	}
	return nil
}

// namesAt returns the names that are valid for a replica whose last entry has the given time. A catalog
// that lost writes issues numbers again, so a namespace that was created later is a different one. If
// two catalogs still disagree, the number has no name.
func namesAt(at time.Time, candidates []namespaces.Name) map[tenancy.NamespaceID]string {
	names := make(map[tenancy.NamespaceID]string)
	for _, c := range candidates {
		if c.Created.After(at.Add(clustertime.SkewMax)) {
			continue
		}
		if known, ok := names[c.ID]; ok && known != c.Name {
			c.Name = ""
		}
		names[c.ID] = c.Name
	}
	return names
}

func describe(id tenancy.NamespaceID, name string, counters *internalv1.NamespaceState) Namespace {
	ns := Namespace{ID: id, Revision: counters.GetRevision(), Keys: counters.GetKeys()}
	if ms := counters.GetWroteMs(); ms > 0 {
		ns.LastWrite = time.UnixMilli(int64(ms)).UTC()
	}
	ns.Tenant, ns.Name, _ = strings.Cut(name, "/")
	switch {
	case id == tenancy.SystemNamespace:
		ns.Tenant, ns.Name = SystemTenant, "catalog"
	case id == tenancy.LedgerNamespace:
		ns.Tenant, ns.Name = SystemTenant, "ledger"
	case tenancy.ValidateName("tenant", ns.Tenant) != nil || tenancy.ValidateName("namespace", ns.Name) != nil:
		ns.Tenant, ns.Name = UnknownTenant, strconv.FormatUint(uint64(id), 10)
	}
	return ns
}

// namespace writes the backup of a namespace unless an earlier run did, and returns its folder.
func (e *exporter) namespace(
	ctx context.Context, r Replica, s *state, ns Namespace, counters *internalv1.NamespaceState, at time.Time, progress func(keys uint64),
) (folder string, err error) {
	progress(0)
	source := fmt.Sprintf("%s/%d%s%s", cmp.Or(r.ClusterID, "unknown"), ns.ID, sourceMark, filepath.Base(r.Path))
	for _, b := range e.finished[source] {
		if b.Tenant == ns.Tenant && b.Namespace == ns.Name && (&backup.Copier{Place: e.place}).Verify(ctx, b) == nil {
			return b.Folder, nil
		}
	}
	if left := ns.Tenant + "." + ns.Name + "." + at.Format("20060102T150405Z"); e.unfinished[left] {
		delete(e.unfinished, left)
		if err := e.place.Remove(ctx, left); err != nil {
			return "", err
		}
	}
	w, err := backup.Create(ctx, e.place, backup.Keys{}, ns.Tenant, ns.Name, at)
	if err != nil {
		return "", err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, w.Discard(context.WithoutCancel(ctx)))
		}
	}()
	final, err := copyRows(ctx, w, s, ns.ID, counters, progress)
	if err != nil {
		return "", err
	}
	encoded, err := proto.Marshal(&internalv1.BackupState{
		State: final, TimeMs: uint64(at.UnixMilli()), Level: s.shard.GetLevel(), ClusterId: r.ClusterID, NamespaceId: uint64(ns.ID),
	})
	if err != nil {
		return "", err
	}
	_, err = w.Finish(ctx, backup.End{Time: at, Revision: ns.Revision, Keys: ns.Keys, State: encoded, Source: source})
	return w.Folder(), err
}

// copyRows writes the rows that a live backup of the namespace would have, and returns its counters.
func copyRows(
	ctx context.Context, w *backup.Writer, s *state, id tenancy.NamespaceID, counters *internalv1.NamespaceState, progress func(keys uint64),
) (*internalv1.NamespaceState, error) {
	from, err := newFollowed(s.view, id, counters)
	if err != nil {
		return nil, err
	}
	if err := copyPendingTimers(ctx, w, s, id); err != nil {
		return nil, err
	}
	for req := (&internalv1.ExportNamespace{BytesMax: readBytes, Whole: true}); ctx.Err() == nil; {
		part, err := machine.Export(from, id, req)
		if err != nil {
			return nil, err
		}
		if err := addRows(ctx, w, part.GetRows()...); err != nil || part.GetState() != nil {
			return part.GetState(), err
		}
		req.From = part.GetTo()
		progress(part.GetKeysDone())
	}
	return nil, ctx.Err()
}

// copyPendingTimers writes the timers that a namespace brought along in a move, and that the shard had
// not taken over yet. machine.Export omits them, because a live backup waits until the move is complete.
func copyPendingTimers(ctx context.Context, w *backup.Writer, s *state, id tenancy.NamespaceID) (err error) {
	it := s.view.Rows(machine.TableTimers, id, nil, nil)
	for err == nil && it.Next() {
		err = addRows(ctx, w, &internalv1.MovedRow{Table: uint32(machine.TableTimers), Key: bytes.Clone(it.Key())})
	}
	return errors.Join(err, it.Close())
}

func addRows(ctx context.Context, w *backup.Writer, rows ...*internalv1.MovedRow) (err error) {
	var history, rest []byte
	for _, row := range rows {
		to := &rest
		if machine.IsHistory(row) {
			to = &history
		}
		if *to, err = machine.AppendRow(*to, row); err != nil {
			return err
		}
	}
	return w.Add(ctx, history, rest)
}
