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

// packsKept is how many packs are kept decoded for a chain of sets: one of each kind of each set, and a few more. With fewer, each
// tenant of a restore would read all of these again.
func packsKept(sets int) int { return 2 * (sets + membersAtOnce) }

// A packReader finds tenants and namespaces in packed sets. Safe for concurrent use.
type packReader struct {
	place Place
	keys  Keys

	mu     sync.Mutex
	packs  *simplelru.LRU[string, []*adminv1.Packed]
	chains map[string][]*Found
}

func (c *Carrier) newPackReader() *packReader {
	packs, _ := simplelru.NewLRU[string, []*adminv1.Packed](packsKept(1), nil) // it refuses only sizes below 1
	return &packReader{place: c.Place, keys: c.Keys, packs: packs, chains: make(map[string][]*Found)}
}

// visit visits the records that count in a set, of the names from first to last, in no order.
func (r *packReader) visit(ctx context.Context, set *Found, kind, first, last string, visit func(*adminv1.Packed)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	chain, err := r.chain(ctx, set)
	if err != nil {
		return err
	}
	// For a namespace that could not be read an older record counts, if it is of the same one: its name may have been another's.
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
					wanted[record.GetName()] = record.GetSource()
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

// packsOf are the packs of a kind that may have names from first to last. Those of namespaces follow those of tenants.
func (m *Manifest) packsOf(kind, first, last string) []Part {
	split := sort.Search(len(m.History), func(i int) bool { return strings.HasPrefix(m.History[i].Name, namespacePacks) })
	parts := m.History[:split]
	if kind == namespacePacks {
		parts = m.History[split:]
	}
	parts = parts[sort.Search(len(parts), func(i int) bool { return parts[i].Last >= first }):]
	return parts[:sort.Search(len(parts), func(i int) bool { return parts[i].First > last })]
}

// chain is Chain, which opens each manifest once. It needs mu.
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

// decoded are the records of a pack. It needs mu.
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

// record finds a record of a set; nil if it has none.
func (r *packReader) record(ctx context.Context, set *Found, kind, name string) (found *adminv1.Packed, err error) {
	err = r.visit(ctx, set, kind, name, name, func(record *adminv1.Packed) { found = record })
	return found, err
}

// tenants lists the tenants of a set.
func (r *packReader) tenants(ctx context.Context, set *Found) (names []string, err error) {
	err = r.visit(ctx, set, tenantPacks, "", afterAll, func(record *adminv1.Packed) { names = append(names, record.GetName()) })
	slices.Sort(names)
	return names, err
}

// unpacked is what a backup has that lies in a pack, and has no folder of its own.
type unpacked struct {
	record *adminv1.Packed
	// in is the packed set, which reader reads.
	in     *Found
	reader *packReader
}

// tenant is the set of a tenant as if it had a folder; nil if a packed set has none. Its members are TENANT/NAMESPACE, or folders.
func (r *packReader) tenant(ctx context.Context, set *Found, tenant string) (*Found, error) {
	record, err := r.record(ctx, set, tenantPacks, tenant)
	if err != nil || record == nil {
		return nil, err
	}
	m := &Manifest{Tenant: tenant, End: End{Time: set.Time, Source: set.Source}}
	if err := r.visit(ctx, set, namespacePacks, tenant+"/", tenant+"/"+afterAll, func(namespace *adminv1.Packed) {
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
		if strings.HasPrefix(name, tenant+"/") || strings.Contains(name, " ") { // or what cannot be told by name
			m.Missing = append(m.Missing, name)
		}
	}
	return &Found{Folder: set.Folder, Manifest: m, unpacked: &unpacked{record, set, r}}, nil
}

// namespace is the backup of TENANT/NAMESPACE that a packed set has; nil if it has none.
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
		b = &Found{Folder: set.Folder, Manifest: &Manifest{Parts: []Part{{RowsBytes: len(record.GetRows())}}}, unpacked: &unpacked{record: record}}
		b.Tenant, b.Namespace, _ = strings.Cut(name, "/")
		b.take(&adminv1.ReadBackupResponse{
			State: record.GetState(), Time: record.GetTime(), Revision: record.GetRevision(), Keys: record.GetKeys(), Source: record.GetSource(),
			Moments: record.GetMoments(),
		})
	}
	if len(set.Missing)+len(set.Packed.Again) == 0 && b.Time.Before(set.Time) { // it has not changed until then
		b.Time = set.Time
	}
	return b, nil
}

// member opens a member of a set.
func (b *Found) member(ctx context.Context, place Place, name string) (*Found, error) {
	if !strings.Contains(name, "/") {
		m, err := Open(ctx, place, name)
		return &Found{Folder: name, Manifest: m}, err
	}
	return b.unpacked.reader.namespace(ctx, b.unpacked.in, name)
}

// Unpack finds the backups of a namespace, or the sets of a tenant if the namespace is "", in the packed sets of a list. For each cluster it
// returns the newest one, and unless at is zero the earlier ones back to that moment.
func (c *Carrier) Unpack(ctx context.Context, list []Found, tenant, namespace string, at time.Time) (found []Found, err error) {
	sets := slices.DeleteFunc(slices.Clone(list), func(b Found) bool { return b.Err != nil || b.Packed == nil })
	slices.SortFunc(sets, func(a, b Found) int { return b.Time.Compare(a.Time) })
	reader, done := c.newPackReader(), make(map[string]bool)
	for i := range sets {
		if done[sets[i].Cluster()] {
			continue
		}
		var b *Found
		if namespace == "" {
			b, err = reader.tenant(ctx, &sets[i], tenant)
		} else {
			b, err = reader.namespace(ctx, &sets[i], tenant+"/"+namespace)
		}
		if err != nil {
			return nil, err
		}
		if c.progress(uint64(i+1), uint64(len(sets)), "backups searched"); b != nil {
			found, done[sets[i].Cluster()] = append(found, *b), at.IsZero() || !b.Time.After(at)
		}
	}
	return found, nil
}

// NewestSet is the function of that name, which also finds a tenant in packed sets.
func (c *Carrier) NewestSet(ctx context.Context, tenant string) (*Found, error) {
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
	packed, err := c.Unpack(ctx, list, tenant, "", time.Time{})
	if err != nil {
		return nil, err
	}
	damaged := slices.DeleteFunc(slices.Clone(list[len(folders[tenant]):]), func(b Found) bool { return b.Err == nil }) // they may have the tenant
	list = slices.Concat(damaged, list[:len(folders[tenant])], packed)
	slices.SortStableFunc(list, func(a, b Found) int {
		return strings.Compare(a.Folder[len(nameOf(a.Folder)):], b.Folder[len(nameOf(b.Folder)):])
	})
	return newestSet(list, tenant)
}
