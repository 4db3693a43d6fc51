package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

const (
	// readAtOnce is the maximum number of records per request.
	readAtOnce = 1000
	// changedMax limits the changed names held in memory. Beyond it, a full backup is taken.
	changedMax = 1_000_000
	// againMax limits the unreadable names in a manifest. Beyond it, the next set is a full backup.
	againMax = 1000
)

// packing is a packed set in progress.
type packing struct {
	*saving
	w    *Writer
	mark []byte
	// since is the start time of the base set, or zero for a full backup.
	since time.Time

	// mu protects the fields below, because large namespaces are backed up concurrently.
	mu      sync.Mutex
	made    Packing
	members members
	// unnamed counts the failures beyond againMax.
	unnamed int
}

// savePacked backs up all tenants as a packed set. It returns nil if the cluster is too small for packing.
func (s *saving) savePacked(ctx context.Context, w *Writer) (*Found, error) {
	base, err := s.packedBase(ctx)
	if err != nil {
		return nil, err
	}
	req, began := &adminv1.MarkClusterRequest{NamespacesMin: packFrom}, s.copier.now()
	if base != nil {
		req = &adminv1.MarkClusterRequest{Since: base.Packed.Mark}
	}
	marked, err := retry(ctx, s.copier, s.copier.Cluster.MarkCluster, req)
	if err == nil && len(marked.GetMark()) == 0 {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	s.packed = true
	p := &packing{saving: s, w: w, mark: marked.GetMark(), members: members{finish: s.finishCluster}}
	for _, shard := range marked.GetUnreachedShards() {
		p.members.missing = append(p.members.missing, fmt.Sprint(ShardGap, shard))
	}

	end := End{Time: began.UTC(), Source: s.cluster}
	var changed *changes
	if base != nil && marked.GetGoesOn() {
		if changed, err = p.listChanged(ctx, base); err != nil {
			return nil, err
		}
	}
	if changed != nil {
		end.Base, p.since = base.Folder, base.Time
		s.expect(len(changed.namespaces))
	} else {
		s.expect(int(marked.GetNamespaces()))
	}
	return p.write(ctx, changed, end)
}

// packedBase returns the base for the next set, or nil for a full backup. That is due once the increments are
// as large as the last full backup, so a restore reads at most twice what it needs, and deleted data ages out.
func (s *saving) packedBase(ctx context.Context) (*Found, error) {
	base, err := s.earlier.newest(ctx, clusterName)
	if err != nil || base == nil || base.Packed == nil || len(base.Packed.Mark) == 0 || !s.copier.Keys.sameAs(base.Manifest) {
		return nil, err
	}
	if s.records != nil && base.Records == "" { // its tenants may lack the numbers that the records refer to
		return nil, nil
	}
	if base, err = s.copier.usable(ctx, base, "taking a full backup"); err != nil || base == nil {
		return nil, err
	}
	chain, err := Chain(ctx, s.copier.Place, base)
	if err != nil || len(chain) == chainMax || rowsBytes(partsOf(chain)) > 2*rowsBytes(partsOf(chain[:1]))+packBytes {
		return nil, err
	}
	return base, nil
}

// changes holds the sorted names of changed tenants and namespaces.
type changes struct{ tenants, namespaces []string }

// listChanged returns the changes since base, or nil if there are too many.
func (p *packing) listChanged(ctx context.Context, base *Found) (*changes, error) {
	names := make(map[string]bool)
	for _, name := range base.Packed.Again {
		names[name] = true
	}
	for token, more := []byte(nil), true; more; more = len(token) > 0 {
		page, err := retry(ctx, p.copier, p.copier.Cluster.ListChanged, &adminv1.ListChangedRequest{Since: base.Packed.Mark, Mark: p.mark, PageToken: token})
		if err != nil || len(names) > changedMax {
			return nil, err
		}
		for _, name := range page.GetNames() {
			names[name] = true
		}
		token = page.GetNextPageToken()
	}
	changed := &changes{tenants: []string{}, namespaces: []string{}}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if strings.Contains(name, "/") {
			changed.namespaces = append(changed.namespaces, name)
		} else {
			changed.tenants = append(changed.tenants, name)
		}
	}
	return changed, nil
}

// write writes the changes, or everything if changed is nil. Tenants go first, so that none misses a namespace.
func (p *packing) write(ctx context.Context, changed *changes, end End) (_ *Found, err error) {
	changed = cmp.Or(changed, &changes{})
	if p.made.Tenants, err = p.writePacks(ctx, tenantPacks, changed.tenants); err != nil {
		return nil, err
	}
	if p.made.Namespaces, err = p.writePacks(ctx, namespacePacks, changed.namespaces); err != nil {
		return nil, err
	}
	slices.Sort(p.members.folders)
	if p.made.Mark = p.mark; p.unnamed > 0 {
		p.made.Mark, p.members.missing = nil, append(p.members.missing, fmt.Sprintf("%d more", p.unnamed))
	}
	p.w.manifest.Format, p.w.manifest.Packed = packedFormat, &p.made
	return finishSet(ctx, p.w, p.members, end)
}

// writePacks writes the named records, or all records if names is nil, and returns their count.
func (p *packing) writePacks(ctx context.Context, kind string, names []string) (count int, err error) {
	pack := &series{name: kind, parts: &p.w.manifest.History}
	for atOnce, after := readAtOnce, ""; names == nil || count < len(names); {
		req := &adminv1.ReadPackedRequest{Mark: p.mark, Namespaces: kind == namespacePacks, After: after, Limit: uint32(atOnce)}
		if names != nil {
			req.Names = names[count:min(count+atOnce, len(names))]
		}
		page, err := retry(ctx, p.copier, p.copier.Cluster.ReadPacked, req)
		if err != nil {
			return 0, err
		}
		records := page.GetRecords()
		if len(records) == 0 {
			break
		}
		if err := p.add(ctx, pack, records); err != nil {
			return 0, err
		}
		// Adapt the limit, because the cluster discards records that do not fit in a response.
		count, atOnce, after = count+len(records), min(2*len(records), readAtOnce), records[len(records)-1].GetName()
		if kind == tenantPacks {
			p.copier.progress(uint64(count), uint64(max(len(names), count, int(p.all))), "tenants")
		}
	}
	return count, p.w.flush(ctx, pack)
}

// add backs up the large namespaces to their own folders, and then appends the records to the pack.
func (p *packing) add(ctx context.Context, pack *series, records []*adminv1.Packed) error {
	large := slices.DeleteFunc(slices.Clone(records), func(r *adminv1.Packed) bool { return !r.GetAlone() })
	if err := each(ctx, large, func(ctx context.Context, _ int, r *adminv1.Packed) error { return p.saveAlone(ctx, r) }); err != nil {
		return err
	}
	bytes, keys := 0, uint64(0)
	for _, r := range records {
		if r.GetUnreached() || r.GetRestoring() {
			p.failed(r.GetName(), true)
		}
		size := proto.Size(r)
		row, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(protowire.AppendVarint(nil, uint64(size)), r)
		if err != nil {
			return fmt.Errorf("encode a backup record: %w", err)
		}
		pack.add(row)
		pack.first, pack.last = cmp.Or(pack.first, r.GetName()), r.GetName()
		if bytes, keys = bytes+size, keys+r.GetKeys(); pack.size < packBytes {
			continue
		}
		if err := p.w.flush(ctx, pack); err != nil {
			return err
		}
	}
	if pack.name == namespacePacks {
		p.progress(uint64(len(records)-len(large)), keys, "keys")
	}
	return p.copier.pace(ctx, bytes)
}

// saveAlone backs up a namespace to its own folder, and stores the folder or the failure in its record.
func (p *packing) saveAlone(ctx context.Context, r *adminv1.Packed) error {
	tenant, namespace, _ := strings.Cut(r.GetName(), "/")
	made, err := p.namespace(ctx, tenant, namespace)
	switch {
	case isDeleted(err):
		r.Gone = true
		return nil
	case err != nil && !isMemberFailure(ctx, err):
		return err
	case err != nil:
		// A folder that predates the last set may be older than the packed data. A full set still uses it, but counts
		// as incomplete, so that earlier sets are kept.
		fits := func(last *Found) bool { return last.Source == r.GetSource() && !last.Time.Before(p.since) }
		if made, err = p.fallBack(ctx, &MemberError{Member: r.GetName(), Err: errors.Unwrap(err)}, fits); err != nil {
			return err
		}
		if r.Unreached = made == nil; made == nil {
			return nil
		}
		p.failed(r.GetName(), p.since.IsZero())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	r.Folder, p.members.folders = made.Folder, append(p.members.folders, made.Folder)
	return nil
}

// failed records a name that could not be read. missing means that the set has no substitute for it.
func (p *packing) failed(name string, missing bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.made.Again) == againMax {
		p.unnamed++
		return
	}
	if p.made.Again = append(p.made.Again, name); missing {
		p.members.missing = append(p.members.missing, name)
	} else {
		p.members.stale = append(p.members.stale, name)
	}
}
