package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/internal/pacing"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

const (
	// A busy namespace is retried every busyPause, for up to busyFor.
	busyFor   = 5 * time.Minute
	busyPause = time.Second
	// A backup below smallBytes is not used as a base, because rewriting it is faster than checking a chain.
	smallBytes = 256 << 10
)

// saving is a set in progress.
type saving struct {
	*pool
	// cluster is the ID of the source cluster.
	cluster string
	// earlier is empty for a full backup.
	earlier earlierBackups
	// ofCluster is true for a cluster set.
	ofCluster bool
	// isOwner and records are set for a cluster set. records is nil if the cluster cannot export them.
	isOwner bool
	records *savedRecords
	// packed is true once the set has turned out to be a packed set.
	packed bool
}

// begin starts a set. Only the outermost set of an incremental backup lists the earlier backups.
func (s *saving) begin(ctx context.Context, tenant string, now time.Time, state []byte, listEarlier bool) (*Writer, error) {
	w, err := s.copier.beginSet(ctx, tenant, now, state)
	if err != nil || !listEarlier {
		return w, err
	}
	if s.earlier, err = s.copier.backupsBefore(ctx, w, s.cluster); err != nil {
		return nil, w.abort(ctx, err)
	}
	return w, nil
}

// SaveTenant backs up a tenant and its namespaces, each at a different time. With incremental, each namespace
// uses its newest backup as the base. Completed namespace backups remain usable if another fails.
func (c *Copier) SaveTenant(ctx context.Context, tenant string, incremental bool) (*Found, error) {
	cluster, err := c.clusterID(ctx)
	if err != nil {
		return nil, err
	}
	s := &saving{pool: newPool(c, 0), cluster: cluster}
	return s.tenant(ctx, tenant, incremental)
}

// clusterID returns the cluster ID that backups record.
func (c *Copier) clusterID(ctx context.Context) (string, error) {
	page, err := retry(ctx, c, c.Cluster.ListTenants, &adminv1.ListTenantsRequest{PageSize: 1})
	return page.GetClusterId(), err
}

// SaveCluster backs up all tenants that are not being deleted, the audit log and usage. operators reports whether the backup
// includes operator credentials, which requires the owner role. If it does and is encrypted, it also includes the master keys and
// sessions. Otherwise, it includes the master keys only if a root key encrypts them. Omissions lists what it lacks.
func (c *Copier) SaveCluster(ctx context.Context, incremental bool) (made *Found, operators bool, err error) {
	began := c.now()
	cluster, err := c.clusterID(ctx)
	if err != nil {
		return nil, false, err
	}
	exported, err := retry(ctx, c, c.Cluster.ExportOperators, &adminv1.ExportOperatorsRequest{})
	if operators = err == nil; !operators && connect.CodeOf(err) != connect.CodePermissionDenied {
		return nil, false, err
	}
	s := &saving{pool: newPool(c, 0), cluster: cluster, ofCluster: true, isOwner: operators}
	w, err := s.begin(ctx, "", began, exported.GetState(), incremental)
	if err != nil {
		return nil, false, err
	}
	if s.records, err = s.saveRecords(ctx, began); err != nil {
		return nil, false, w.abort(ctx, err)
	}
	if made, err = s.allTenants(ctx, began, w); err != nil {
		return nil, false, errors.Join(w.abort(ctx, err), s.records.discard(ctx))
	}
	return made, operators, nil
}

// allTenants backs up the tenants, and writes the cluster set.
func (s *saving) allTenants(ctx context.Context, began time.Time, w *Writer) (*Found, error) {
	if made, err := s.savePacked(ctx, w); made != nil || err != nil {
		return made, err
	}
	tenants, numbers, err := s.listTenants(ctx)
	if err != nil {
		return nil, err
	}
	members, err := s.members(ctx, tenants, numbers, func(ctx context.Context, tenant string) (*Found, error) {
		set, err := s.tenant(ctx, tenant, false)
		if rejected, ok := errors.AsType[*MemberError](err); ok && isMemberFailure(ctx, err) {
			return nil, &MemberError{Member: tenant, Err: rejected.Err} // even if a namespace failed
		}
		return set, err
	})
	if err != nil {
		return nil, err
	}
	members.finish = s.finishCluster
	return finishSet(ctx, w, members, End{Time: began.UTC(), Source: s.cluster})
}

// finishCluster completes the records, and the manifest of the cluster set.
func (s *saving) finishCluster(ctx context.Context, set *Manifest) error {
	if set.Automatic = &s.copier.automatic; !s.isOwner {
		set.Omitted = []Omission{OmitsOperators}
	}
	if err := s.dateFailures(ctx, set); err != nil || s.records == nil {
		return err
	}
	return s.records.finish(ctx, set)
}

// listTenants lists the tenants that are not being deleted, and their numbers if they have any.
func (s *saving) listTenants(ctx context.Context) (tenants []string, numbers map[string]string, err error) {
	namespaces, numbers := 0, make(map[string]string)
	for token, more := "", true; more; more = token != "" {
		page, err := retry(ctx, s.copier, s.copier.Cluster.ListTenants, &adminv1.ListTenantsRequest{PageToken: token})
		if err != nil {
			return nil, nil, err
		}
		for _, t := range page.GetTenants() {
			if t.GetState() != adminv1.TenantState_TENANT_STATE_DELETING {
				tenants, namespaces = append(tenants, t.GetName()), namespaces+int(t.GetNamespaces())
				numbers[t.GetName()] = tenantSource(t.GetNumber())
			}
		}
		token = page.GetNextPageToken()
	}
	s.expect(namespaces)
	return tenants, numbers, nil
}

// members lists the contents of a set.
type members struct {
	folders []string
	// missing names the members that could not be backed up, and stale those among the folders that are older copies.
	missing, stale []string
	// sources identifies the missing members. See Manifest.Sources.
	sources map[string]string
	// finish is called just before the set is written, and can change its manifest. It may be nil.
	finish func(context.Context, *Manifest) error
}

// members backs up the members of a set. A failed member falls back to its last backup and is listed as stale, or is listed as
// missing. sources has the identities of the members, as far as they are known. If no member has a backup, the first failure is
// returned as a *nothingSavedError, together with the members.
func (s *saving) members(
	ctx context.Context, names []string, sources map[string]string, save func(ctx context.Context, name string) (*Found, error),
) (m members, err error) {
	m.sources = make(map[string]string)
	made, rejected := make([]*Found, len(names)), make([]*MemberError, len(names))
	err = each(ctx, names, func(ctx context.Context, i int, name string) (err error) {
		made[i], err = save(ctx, name)
		own, ok := errors.AsType[*MemberError](err)
		switch {
		case !ok:
			return err
		case isDeleted(err): // after it was listed
			return nil
		case !isMemberFailure(ctx, err):
			return err
		}
		rejected[i] = own
		made[i], err = s.fallBack(ctx, own, func(last *Found) bool { // the name may have been reused
			return last.IsSet() || sources[name] == "" || last.Source == sources[name]
		})
		return err
	})
	if err != nil {
		return m, err
	}
	var first error
	for i, b := range made {
		if b != nil {
			m.folders, m.missing = append(m.folders, b.Folder), append(m.missing, b.Missing...)
			if m.stale = append(m.stale, b.Stale...); rejected[i] != nil {
				m.stale = append(m.stale, rejected[i].Member)
			}
		} else if rejected[i] != nil {
			if m.missing = append(m.missing, rejected[i].Member); sources[names[i]] != "" {
				m.sources[rejected[i].Member] = sources[names[i]]
			}
			if !hasMetadata(rejected[i], "lost") { // that can last, and the tenant's credentials still need a backup
				first = cmp.Or(first, error(rejected[i]))
			}
		}
	}
	if len(m.folders) == 0 && first != nil {
		return m, &nothingSavedError{first}
	}
	return m, nil
}

// nothingSavedError is the first failure in a set whose members have all failed.
type nothingSavedError struct{ error }

func (e *nothingSavedError) Unwrap() error { return e.error }

// fallBack returns the last backup of a failed member if fits accepts it, or else nil. It reports the outcome.
func (s *saving) fallBack(ctx context.Context, failed *MemberError, fits func(*Found) bool) (*Found, error) {
	tenant, namespace, _ := strings.Cut(failed.Member, "/")
	last, err := s.last(ctx, tenant, namespace)
	if err != nil {
		return nil, errors.Join(failed, err)
	}
	instead := "omitted from the backup"
	if last != nil && !fits(last) {
		last = nil
	}
	if last != nil {
		instead = "using its last backup, " + last.Folder
	}
	if s.copier.Trouble != nil {
		s.copier.Trouble(fmt.Errorf("%w: %s", failed, instead))
	}
	return last, nil
}

// last returns the last backup of a tenant or namespace, or nil. It ignores backups from before the tenant was
// created, which may belong to a previous owner of the name.
func (s *saving) last(ctx context.Context, tenant, namespace string) (*Found, error) {
	last, err := s.earlier.newest(ctx, folderName(tenant, namespace))
	if last == nil || err != nil {
		return nil, err
	}
	owner, err := retry(ctx, s.copier, s.copier.Cluster.GetTenant, &adminv1.GetTenantRequest{Tenant: tenant})
	if err != nil || last.Time.Before(owner.GetTenant().GetCreateTime().AsTime()) {
		return nil, err
	}
	return s.copier.usable(ctx, last, folderName(tenant, namespace)+" is omitted")
}

// isMemberFailure reports whether an error affects only one member, rather than the connection or the caller.
func isMemberFailure(ctx context.Context, err error) bool {
	_, responded := errors.AsType[*connect.Error](err)
	_, lost := errors.AsType[*net.OpError](err)
	callers := []connect.Code{connect.CodePermissionDenied, connect.CodeUnauthenticated, connect.CodeUnimplemented}
	return responded && !lost && ctx.Err() == nil && !slices.Contains(callers, connect.CodeOf(err))
}

// isDeleted reports whether the resource no longer exists. A namespace that moves to another cluster during a backup is a failed
// member instead, because a simultaneous backup of that cluster may not have it either.
func isDeleted(err error) bool { return connect.CodeOf(err) == connect.CodeNotFound }

// isGone reports whether the resource was deleted or moved to another cluster.
func isGone(err error) bool { return isDeleted(err) || hasMetadata(err, "elsewhere") }

// isBusy reports whether the resource's current state prevents the request.
func isBusy(err error) bool {
	return err != nil && connect.CodeOf(err) == connect.CodeFailedPrecondition && !isGone(err) && !hasMetadata(err, "lost")
}

// tenant backs up a tenant.
func (s *saving) tenant(ctx context.Context, tenant string, listEarlier bool) (made *Found, err error) {
	var exported *adminv1.ExportTenantResponse
	began := s.copier.now()
	err = s.work(ctx, func(c *Copier) error {
		exported, err = retry(ctx, c, c.Cluster.ExportTenant, &adminv1.ExportTenantRequest{Tenant: tenant})
		return err
	})
	if err != nil {
		return nil, &MemberError{Member: tenant, Err: err}
	}
	w, err := s.begin(ctx, tenant, began, exported.GetState(), listEarlier)
	if err != nil {
		return nil, err
	}
	s.expect(len(exported.GetNamespaces()))
	members, err := s.members(ctx, exported.GetNamespaces(), exported.GetSources(), func(ctx context.Context, namespace string) (*Found, error) {
		return s.namespace(ctx, tenant, namespace)
	})
	// In a cluster set, the tenant's credentials are kept even then, so that a restore can combine them with older namespace backups.
	if w.manifest.ForSet = s.ofCluster; err == nil || s.ofCluster && errors.As(err, new(*nothingSavedError)) {
		made, err = finishSet(ctx, w, members, End{Time: began.UTC(), Source: s.cluster})
	}
	if err != nil {
		return nil, w.abort(ctx, err)
	}
	return made, nil
}

// namespace backs up a namespace. Its error is a *MemberError.
func (s *saving) namespace(ctx context.Context, tenant, namespace string) (made *Found, err error) {
	defer s.progress(1, 0, "keys")
	var earlier *Found
	for began, looked := time.Now(), false; ; {
		err = s.work(ctx, func(c *Copier) (err error) {
			if !looked {
				looked = true
				if earlier, err = s.baseFor(ctx, tenant, namespace); err != nil {
					return err
				}
			}
			c.forSet, c.forPackedSet = true, s.packed
			made, err = c.Save(ctx, tenant, namespace, earlier)
			return err
		})
		if err == nil {
			return made, nil
		}
		if !isBusy(err) || time.Since(began) > busyFor {
			return nil, &MemberError{Member: tenant + "/" + namespace, Err: err}
		}
		if !pacing.Sleep(ctx, busyPause) { // a move or another backup is in progress
			return nil, ctx.Err()
		}
	}
}

// baseFor returns the base for a namespace's next backup, or nil for a full backup.
func (s *saving) baseFor(ctx context.Context, tenant, namespace string) (*Found, error) {
	earlier, err := s.earlier.newest(ctx, folderName(tenant, namespace))
	if err != nil || earlier == nil || earlier.Base == "" && earlier.Bytes() < smallBytes {
		return nil, err
	}
	return s.copier.usable(ctx, Latest(ctx, s.copier.Place, []Found{*earlier}, tenant, namespace), fullBackupOf(tenant, namespace))
}
