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

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// A Gap is a namespace or tenant that could not be backed up when a set was taken.
type Gap struct {
	// Name is TENANT or TENANT/NAMESPACE.
	Name string
	// Folder and Time describe the backup that is restored instead. Folder is empty if the data is lost.
	Folder string
	Time   time.Time
	// Why explains a loss.
	Why string
}

// Lost reports whether no backup has the data.
func (g Gap) Lost() bool { return g.Folder == "" }

// A gapFiller completes the sets of a restore with other backups. It uses only backups of the same cluster and of the same
// namespace or tenant, because names are reused. Safe for concurrent use.
type gapFiller struct {
	place  Place
	keys   Keys
	reader *packReader
	// byName returns the cluster's readable backups by prefix, newest first. It lists the location on the first call.
	byName func() (map[string][]*Found, error)
}

func (c *Copier) newGapFiller(ctx context.Context, cluster string) *gapFiller {
	return &gapFiller{place: c.Place, keys: c.Keys, reader: c.newPackReader(), byName: sync.OnceValues(func() (map[string][]*Found, error) {
		list, err := List(ctx, c.Place)
		list = slices.DeleteFunc(list, func(b Found) bool { return b.Err != nil || b.Cluster() != cluster })
		slices.SortStableFunc(list, func(a, b Found) int { return b.Time.Compare(a.Time) })
		byName := make(map[string][]*Found)
		for i := range list {
			name := folderName(list[i].Tenant, list[i].Namespace)
			byName[name] = append(byName[name], &list[i])
		}
		return byName, err
	})}
}

// tenantSource identifies a tenant within its cluster. It is empty for a tenant without a number.
func tenantSource(number uint64) string {
	if number == 0 {
		return ""
	}
	return fmt.Sprint("#", number)
}

// fill returns a tenant's set with the newest backup of each namespace that has failed.
func (g *gapFiller) fill(ctx context.Context, set *Found) (*Found, []Gap, error) {
	names := slices.DeleteFunc(slices.Concat(set.Failed(), slices.Collect(maps.Keys(set.Sources))), func(name string) bool {
		return !strings.HasPrefix(name, set.Tenant+"/")
	})
	if len(names) == 0 {
		return set, nil, nil
	}
	slices.Sort(names)
	filled, manifest := *set, *set.Manifest
	filled.Manifest, filled.borrowed, manifest.Members = &manifest, make(map[string]*unpacked), slices.Clone(set.Members)
	if set.unpacked != nil {
		own := *set.unpacked
		filled.unpacked = &own
	}
	var gaps []Gap
	for _, name := range slices.Compact(names) {
		gap, err := g.fillOne(ctx, &filled, name)
		if err != nil {
			return nil, nil, err
		}
		gaps = append(gaps, gap)
	}
	return &filled, gaps, nil
}

// fillOne adds the newest backup of TENANT/NAMESPACE to a set, or replaces the set's older copy with it.
func (g *gapFiller) fillOne(ctx context.Context, set *Found, name string) (gap Gap, err error) {
	var own *Found
	prefix, source := strings.Replace(name, "/", ".", 1), set.Sources[name]
	i := slices.IndexFunc(set.Members, func(member string) bool { return member == name || nameOf(member) == prefix })
	if i >= 0 {
		if own, err = set.member(ctx, g.place, set.Members[i]); err != nil {
			return gap, err
		}
		source = cmp.Or(source, own.Source)
	}
	if source == "" {
		return Gap{Name: name, Why: unidentified}, nil
	}
	candidates, why, err := g.candidates(ctx, set, name, source)
	if err != nil {
		return gap, err
	}
	for _, b := range candidates {
		if own != nil && compareAge(b, own) <= 0 {
			break
		}
		if err := g.verify(ctx, b); isFatal(ctx, err) {
			return gap, err
		} else if err != nil {
			why = err.Error()
			continue
		}
		member := b.Folder
		if b.unpacked != nil {
			if member, set.borrowed[name] = name, (&unpacked{in: b.unpacked.in, reader: g.reader}); set.unpacked != nil {
				set.unpacked.bytes += len(b.State) + len(b.unpacked.record.GetRows())
			}
		}
		if own = b; i >= 0 {
			set.Members[i] = member
		} else {
			set.Members = append(set.Members, member)
		}
		break
	}
	if own == nil {
		return Gap{Name: name, Why: why}, nil
	}
	return Gap{Name: name, Folder: own.Folder, Time: own.Time}, nil
}

const unidentified = "the backup does not identify it, so others with this name may have different data"

// candidates returns the backups of a namespace, newest first. why explains the loss if there are none.
func (g *gapFiller) candidates(ctx context.Context, set *Found, name, source string) (list []*Found, why string, err error) {
	byName, err := g.byName()
	if err != nil {
		return nil, "", err
	}
	allowed, why := notSuperseding(byName, set)
	for _, b := range byName[strings.Replace(name, "/", ".", 1)] {
		if b.Source == source && allowed(b) {
			list = append(list, b)
		}
	}
	for _, packed := range byName[clusterName] {
		if packed.Packed == nil || packed.Folder == set.Folder || !allowed(packed) {
			continue
		}
		b, err := g.reader.namespace(ctx, packed, name)
		if isFatal(ctx, err) {
			return nil, "", err
		}
		if err != nil {
			why = err.Error()
			continue
		}
		found := b != nil && b.Source == source
		if found {
			list = append(list, b)
		}
		if found || packed.isCompleteSet() && packed.Time.Before(set.Time) { // in that case, it was created later
			break
		}
	}
	slices.SortStableFunc(list, func(a, b *Found) int { return compareAge(b, a) })
	return list, why, nil
}

// notSuperseding returns a filter that rejects the next set and everything after it, if the operator has named an older set. The
// later backups may have the very changes that the restore is meant to undo. why explains the loss if no backup passes.
func notSuperseding(byName map[string][]*Found, set *Found) (allowed func(*Found) bool, why string) {
	if !set.Newest {
		for _, next := range slices.Backward(byName[nameOf(set.Folder)]) {
			if next.Time.After(set.Time) {
				return func(b *Found) bool { return b.Time.Before(next.Time) }, "no backup before " + next.Folder + " has it"
			}
		}
	}
	return func(*Found) bool { return true }, "no other backup has it"
}

// compareAge orders two backups of one namespace from older to newer. Revisions come first, because clocks can be wrong.
func compareAge(a, b *Found) int {
	return cmp.Or(cmp.Compare(a.Revision, b.Revision), a.Time.Compare(b.Time))
}

// verify checks a substitute before the restore changes anything. It may have another encryption key than the set.
func (g *gapFiller) verify(ctx context.Context, b *Found) error {
	switch {
	case b.unpacked != nil: // it has been read
		return nil
	case len(b.EncryptedTo) > 0 && len(g.keys.With) == 0:
		return fmt.Errorf("%s: %w", b.Folder, ErrNoKey)
	default:
		return (&Copier{Place: g.place, Keys: g.keys}).Verify(ctx, b)
	}
}

// isFatal reports whether an error concerns more than one backup.
func isFatal(ctx context.Context, err error) bool {
	return err != nil && (ctx.Err() != nil || errors.As(err, new(*StoreError)))
}

// missingTenants finds the newest set of each tenant that a cluster set lacks entirely.
func (g *gapFiller) missingTenants(ctx context.Context, cluster *Found) (gaps []Gap, err error) {
	for _, name := range cluster.Missing {
		if strings.ContainsAny(name, "/"+anyMember) {
			continue
		}
		gap, err := g.missingTenant(ctx, cluster, name)
		if err != nil {
			return nil, err
		}
		gaps = append(gaps, gap)
	}
	return gaps, nil
}

func (g *gapFiller) missingTenant(ctx context.Context, cluster *Found, name string) (Gap, error) {
	if cluster.Sources[name] == "" {
		return Gap{Name: name, Why: unidentified}, nil
	}
	byName, err := g.byName()
	if err != nil {
		return Gap{}, err
	}
	allowed, why := notSuperseding(byName, cluster)
	for _, set := range byName[name] {
		var state internalv1.TenantBackupState
		switch encoded, err := (&Copier{Place: g.place, Keys: g.keys}).stateOf(ctx, set); {
		case isFatal(ctx, err):
			return Gap{}, err
		case err != nil:
			why = err.Error()
		case allowed(set) && proto.Unmarshal(encoded, &state) == nil && tenantSource(state.GetNumber()) == cluster.Sources[name]:
			return Gap{Name: name, Folder: set.Folder, Time: set.Time}, nil
		}
	}
	return Gap{Name: name, Why: why}, nil
}

// CheckNotRecreated fails if a later set in the list lacks a namespace, and b is of an earlier namespace with the same name.
func (c *Copier) CheckNotRecreated(ctx context.Context, list []Found, b *Found) error {
	var last *Found
	for i := range list {
		set := &list[i]
		if set.Err == nil && (set.Packed != nil || set.IsSet() && set.Tenant == b.Tenant) && set.Cluster() == b.Cluster() && set.Time.After(cmp.Or(last, b).Time) {
			last = set
		}
	}
	if last == nil || len(last.Missing) == 0 {
		return nil
	}
	set, err := c.newPackReader().extract(ctx, last, b.Tenant, "")
	if set == nil {
		return err
	}
	if name := b.Tenant + "/" + b.Namespace; cmp.Or(set.Sources[name], b.Source) != b.Source {
		return fmt.Errorf("%s lacks %s, and %s is of a deleted namespace with that name: to restore it anyway, specify that folder", last.Folder, name, b.Folder)
	}
	return nil
}
