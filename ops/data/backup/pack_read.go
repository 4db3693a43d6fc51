package backup

import (
	"context"
	"errors"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// afterAll sorts after every name.
const afterAll = "\xff"

// packsKept returns the cache size for a chain: one pack of each kind per set, plus a few. With a smaller
// cache, a restore would reread those packs for every tenant.
func packsKept(sets int) int { return 2 * (sets + membersAtOnce) }

// A packReader finds tenants and namespaces in packed sets. Safe for concurrent use.
type packReader struct {
	place Place
	keys  Keys

	mu     sync.Mutex
	packs  *simplelru.LRU[string, []*adminv1.Packed]
	chains map[string][]*Found
}

func (c *Copier) newPackReader() *packReader {
	packs, _ := simplelru.NewLRU[string, []*adminv1.Packed](packsKept(1), nil) // fails only for sizes below 1
	return &packReader{place: c.Place, keys: c.Keys, packs: packs, chains: make(map[string][]*Found)}
}

// visit calls visit with the effective record of each name from first to last, in no particular order. For a namespace that
// could not be read, it is first called with the Unreached record, and then with the older record if there is one.
func (r *packReader) visit(ctx context.Context, set *Found, kind, first, last string, visit func(*adminv1.Packed)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	chain, err := r.chain(ctx, set)
	if err != nil {
		return err
	}
	// An unreachable namespace falls back to an older record, but only from the same source: names can be reused.
	wanted := make(map[string]string)
	for _, link := range slices.Backward(chain) {
		for _, part := range link.packsOf(kind, first, last) {
			records, err := r.decoded(ctx, partOf{part, link})
			if err != nil {
				return err
			}
			from := sort.Search(len(records), func(i int) bool { return records[i].GetName() >= first })
			for _, record := range records[from:] {
				if record.GetName() > last {
					break
				}
				source, seen := wanted[record.GetName()]
				switch wanted[record.GetName()] = ""; {
				case record.GetGone(), seen && (source == "" || source != record.GetSource()):
				case record.GetUnreached():
					if wanted[record.GetName()] = record.GetSource(); !seen {
						visit(record)
					}
				default:
					visit(record)
				}
			}
		}
		if source, seen := wanted[first]; first == last && seen && source == "" { // older sets may be damaged
			break
		}
	}
	return nil
}

// packsOf returns the packs of a kind that overlap the name range. Namespace packs follow tenant packs.
func (m *Manifest) packsOf(kind, first, last string) []Part {
	split := sort.Search(len(m.History), func(i int) bool { return strings.HasPrefix(m.History[i].Name, namespacePacks) })
	parts := m.History[:split]
	if kind == namespacePacks {
		parts = m.History[split:]
	}
	parts = parts[sort.Search(len(parts), func(i int) bool { return parts[i].Last >= first }):]
	return parts[:sort.Search(len(parts), func(i int) bool { return parts[i].First > last })]
}

// chain is a cached Chain. The caller must hold mu.
func (r *packReader) chain(ctx context.Context, set *Found) ([]*Found, error) {
	if chain := r.chains[set.Folder]; chain != nil {
		return chain, nil
	}
	chain, err := Chain(ctx, r.place, set)
	r.packs.Resize(max(r.packs.Len(), packsKept(len(chain))))
	for i, link := range chain {
		r.chains[link.Folder] = chain[:i+1]
	}
	return chain, err
}

// decoded returns the records of a pack. The caller must hold mu.
func (r *packReader) decoded(ctx context.Context, part partOf) (records []*adminv1.Packed, err error) {
	if records, ok := r.packs.Get(part.path()); ok {
		return records, nil
	}
	for rows, err := range rowsOf(ctx, r.place, r.keys, []partOf{part}, rowsBytesMax) {
		if err != nil {
			return nil, err
		}
		for len(rows) > 0 {
			encoded, n := protowire.ConsumeBytes(rows)
			record := &adminv1.Packed{}
			if n < 0 || proto.Unmarshal(encoded, record) != nil || cut(record.GetRows(), len(record.GetRows())) != len(record.GetRows()) ||
				strings.ContainsAny(record.GetFolder(), `/\`) {
				return nil, &DamagedError{File: part.path(), Why: "is not a backup pack"}
			}
			records, rows = append(records, record), rows[n:]
		}
	}
	r.packs.Add(part.path(), records)
	return records, nil
}

// record returns the named record of a set, or nil.
func (r *packReader) record(ctx context.Context, set *Found, kind, name string) (found *adminv1.Packed, err error) {
	err = r.visit(ctx, set, kind, name, name, func(record *adminv1.Packed) {
		if !record.GetUnreached() {
			found = record
		}
	})
	return found, err
}

// tenants lists the tenants of a set.
func (r *packReader) tenants(ctx context.Context, set *Found) (names []string, err error) {
	err = r.visit(ctx, set, tenantPacks, "", afterAll, func(record *adminv1.Packed) { names = append(names, record.GetName()) })
	slices.Sort(names)
	return names, err
}

// unpacked holds a backup that is stored in a pack instead of its own folder.
type unpacked struct {
	record *adminv1.Packed
	// in is the packed set that contains it.
	in     *Found
	reader *packReader
	// bytes is the size of a tenant's records, including those of its namespaces.
	bytes int
}

// tenant extracts a tenant's set from a packed set, or returns nil. Members are TENANT/NAMESPACE or folder names.
func (r *packReader) tenant(ctx context.Context, set *Found, tenant string) (*Found, error) {
	record, err := r.record(ctx, set, tenantPacks, tenant)
	if err != nil || record == nil {
		return nil, err
	}
	m := &Manifest{Tenant: tenant, Time: set.Time, Source: set.Source, Sources: make(map[string]string), FailingSince: set.FailingSince}
	size := len(record.GetState())
	if err := r.visit(ctx, set, namespacePacks, tenant+"/", tenant+"/"+afterAll, func(namespace *adminv1.Packed) {
		if namespace.GetUnreached() || namespace.GetFolder() != "" && slices.Contains(set.Packed.Again, namespace.GetName()) {
			m.Sources[namespace.GetName()] = namespace.GetSource()
		}
		if namespace.GetUnreached() {
			return
		}
		size += len(namespace.GetState()) + len(namespace.GetRows())
		if folder := namespace.GetFolder(); folder != "" {
			m.Members = append(m.Members, folder)
		} else {
			m.Members = append(m.Members, namespace.GetName())
		}
	}); err != nil {
		return nil, err
	}
	slices.Sort(m.Members)
	for _, name := range set.Missing {
		if name != tenant && mayOverlap(name, tenant) {
			m.Missing = append(m.Missing, name)
		}
	}
	m.Stale = slices.DeleteFunc(slices.Clone(set.Stale), func(name string) bool { return !mayOverlap(name, tenant) })
	return &Found{Folder: set.Folder, Manifest: m, unpacked: &unpacked{record, set, r, size}}, nil
}

// namespace extracts the backup of TENANT/NAMESPACE from a packed set, or returns nil.
func (r *packReader) namespace(ctx context.Context, set *Found, name string) (b *Found, err error) {
	record, err := r.record(ctx, set, namespacePacks, name)
	if err != nil || record == nil {
		return nil, err
	}
	if folder := record.GetFolder(); folder != "" {
		b = &Found{Folder: folder}
		if b.Manifest, err = Open(ctx, r.place, folder); errors.Is(err, ErrUnfinished) {
			err = isMissing(folder, set)
		}
		if err != nil {
			return nil, err
		}
	} else {
		b = &Found{Folder: set.Folder, Manifest: &Manifest{Parts: []Part{{RowsBytes: len(record.GetRows())}}}, unpacked: &unpacked{record: record, in: set}}
		b.Tenant, b.Namespace, _ = strings.Cut(name, "/")
		b.take(&adminv1.ReadBackupResponse{
			State: record.GetState(), Time: record.GetTime(), Revision: record.GetRevision(), Keys: record.GetKeys(), Source: record.GetSource(),
			Moments: record.GetMoments(),
		})
	}
	if len(set.Missing)+len(set.Packed.Again) == 0 && b.Time.Before(set.Time) { // unchanged as of the set's time
		b.Time = set.Time
	}
	return b, nil
}

// extract returns the backup of a namespace, a tenant or the cluster in a packed set, or nil. It returns other backups unchanged.
func (r *packReader) extract(ctx context.Context, b *Found, tenant, namespace string) (*Found, error) {
	switch {
	case b.Packed == nil || tenant == "":
		return b, nil
	case namespace == "":
		return r.tenant(ctx, b, tenant)
	default:
		return r.namespace(ctx, b, tenant+"/"+namespace)
	}
}

// member opens a member of a set.
func (b *Found) member(ctx context.Context, place Place, name string) (*Found, error) {
	if !strings.Contains(name, "/") {
		m, err := Open(ctx, place, name)
		return &Found{Folder: name, Manifest: m}, err
	}
	if other := b.borrowed[name]; other != nil {
		return other.reader.namespace(ctx, other.in, name)
	}
	return b.unpacked.reader.namespace(ctx, b.unpacked.in, name)
}

// Unpack searches the packed sets in list for backups of a namespace, or of a tenant if namespace is "". It
// returns the newest backup from each cluster and, unless at is zero, the earlier backups back to that time.
func (c *Copier) Unpack(ctx context.Context, list []Found, tenant, namespace string, at time.Time) (found []Found, err error) {
	sets := slices.DeleteFunc(slices.Clone(list), func(b Found) bool { return b.Err != nil || b.Packed == nil })
	slices.SortFunc(sets, func(a, b Found) int { return b.Time.Compare(a.Time) })
	reader, done := c.newPackReader(), make(map[string]bool)
	for i := range sets {
		if done[sets[i].Cluster()] {
			continue
		}
		b, err := reader.extract(ctx, &sets[i], tenant, namespace)
		if err != nil {
			return nil, err
		}
		if c.progress(uint64(i+1), uint64(len(sets)), "backups searched"); b != nil {
			found, done[sets[i].Cluster()] = append(found, *b), at.IsZero() || !b.Time.After(at)
		}
	}
	return found, nil
}

// NewestSet is like the function NewestSet, but also searches packed sets for the tenant.
func (c *Copier) NewestSet(ctx context.Context, tenant string) (*Found, error) {
	if tenant == "" {
		return NewestSet(ctx, c.Place, "")
	}
	folders, err := foldersByName(ctx, c.Place)
	if err != nil {
		return nil, err
	}
	list, err := openAll(ctx, c.Place, slices.Concat(folders[tenant], folders[clusterName]))
	if err != nil {
		return nil, err
	}
	list, skipped, err := c.SkipFutureDated(ctx, list, "", tenant, "")
	if err != nil {
		return nil, err
	}
	packed, err := c.Unpack(ctx, list, tenant, "", time.Time{})
	if err != nil {
		return nil, err
	}
	own := slices.DeleteFunc(slices.Clone(list), func(b Found) bool { return nameOf(b.Folder) != tenant })
	damaged := slices.DeleteFunc(list[len(own):], func(b Found) bool { return b.Err == nil }) // they may contain the tenant
	list = slices.Concat(damaged, own, packed)
	slices.SortStableFunc(list, func(a, b Found) int {
		return strings.Compare(a.Folder[len(nameOf(a.Folder)):], b.Folder[len(nameOf(b.Folder)):])
	})
	return newestSet(list, tenant, skipped)
}
