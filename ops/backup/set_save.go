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

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

const (
	// busyFor is for how long a namespace is tried again that cannot be backed up now, and busyPause what lies between.
	busyFor   = 5 * time.Minute
	busyPause = time.Second
	// smallBytes is how large a backup is that no other one goes on with: to look through all those that would go on with
	// each other takes longer than to write it again.
	smallBytes = 256 << 10
)

// saving is a set that is being made.
type saving struct {
	*crew
	// cluster is the id of the cluster that is backed up.
	cluster string
	// earlier are the folders of backups by how their names begin, if namespaces go on with them.
	earlier map[string][]string
}

func (c *Carrier) newSaving(ctx context.Context, cluster string, incremental bool) (s *saving, err error) {
	s = &saving{crew: newCrew(c, 0), cluster: cluster}
	if incremental {
		s.earlier, err = foldersByName(ctx, c.Place)
	}
	return s, err
}

// SaveTenant backs up a tenant with all its namespaces, each at a moment of its own. With incremental, each goes on with its
// newest backup. Backups of namespaces that there are when another one fails stay, and are as good as any.
func (c *Carrier) SaveTenant(ctx context.Context, tenant string, incremental bool) (*Found, error) {
	cluster, err := c.clusterID(ctx)
	if err != nil {
		return nil, err
	}
	s, err := c.newSaving(ctx, cluster, incremental)
	if err != nil {
		return nil, err
	}
	return s.tenant(ctx, tenant)
}

// clusterID is the id of the cluster, which its backups have.
func (c *Carrier) clusterID(ctx context.Context) (string, error) {
	page, err := goOn(ctx, c, c.Cluster.ListTenants, &adminv1.ListTenantsRequest{PageSize: 1})
	return page.GetClusterId(), err
}

// SaveCluster backs up all tenants, but for those that are being deleted, and the credentials of operators if these are an
// owner's to see: else operators is false.
func (c *Carrier) SaveCluster(ctx context.Context, incremental bool) (made *Found, operators bool, err error) {
	began := time.Now()
	cluster, err := c.clusterID(ctx)
	if err != nil {
		return nil, false, err
	}
	exported, err := goOn(ctx, c, c.Cluster.ExportOperators, &adminv1.ExportOperatorsRequest{})
	if operators = err == nil; !operators && connect.CodeOf(err) != connect.CodePermissionDenied {
		return nil, false, err
	}
	s, err := c.newSaving(ctx, cluster, incremental)
	if err != nil {
		return nil, false, err
	}
	if made, err = s.savePacked(ctx, exported.GetState()); made != nil || err != nil {
		return made, operators, err
	}
	tenants, err := s.listTenants(ctx)
	if err != nil {
		return nil, false, err
	}
	members, err := s.members(ctx, tenants, func(ctx context.Context, tenant string) (*Found, error) {
		set, err := s.tenant(ctx, tenant)
		if refused, ok := errors.AsType[*MemberError](err); ok && isOwn(ctx, err) {
			return nil, &MemberError{Member: tenant, Err: refused.Err} // also if it is one of its namespaces
		}
		return set, err
	})
	if err != nil {
		return nil, false, err
	}
	made, err = c.saveSet(ctx, cluster, "", began, exported.GetState(), members)
	return made, operators, err
}

// listTenants lists the tenants that are not being deleted.
func (s *saving) listTenants(ctx context.Context) (tenants []string, err error) {
	namespaces := 0
	for token, more := "", true; more; more = token != "" {
		page, err := goOn(ctx, s.carrier, s.carrier.Cluster.ListTenants, &adminv1.ListTenantsRequest{PageToken: token})
		if err != nil {
			return nil, err
		}
		for _, t := range page.GetTenants() {
			if t.GetState() != adminv1.TenantState_TENANT_STATE_DELETING {
				tenants, namespaces = append(tenants, t.GetName()), namespaces+int(t.GetNamespaces())
			}
		}
		token = page.GetNextPageToken()
	}
	s.expect(namespaces)
	return tenants, nil
}

// members are those of a set.
type members struct {
	folders []string
	// missing are the names of those that it lacks.
	missing []string
}

// members backs up the members of a set. For one that fails, its last backup is taken; if it has none, the set names it as
// missing. If none could be taken, members returns the first error.
func (s *saving) members(ctx context.Context, names []string, save func(ctx context.Context, name string) (*Found, error)) (m members, err error) {
	made, refused := make([]*Found, len(names)), make([]*MemberError, len(names))
	err = each(ctx, names, func(ctx context.Context, i int, name string) (err error) {
		made[i], err = save(ctx, name)
		own, ok := errors.AsType[*MemberError](err)
		switch {
		case !ok:
			return err
		case isGone(err): // since it was listed
			return nil
		case !isOwn(ctx, err):
			return err
		}
		if made[i], err = s.lastInstead(ctx, own, func(*Found) bool { return true }); made[i] == nil {
			refused[i] = own
		}
		return err
	})
	if err != nil {
		return m, err
	}
	var first error
	for i, b := range made {
		if b != nil {
			m.folders, m.missing = append(m.folders, b.Folder), append(m.missing, b.Missing...)
		} else if refused[i] != nil {
			m.missing, first = append(m.missing, refused[i].Member), cmp.Or(first, error(refused[i]))
		}
	}
	if len(m.folders) == 0 {
		return m, first
	}
	return m, nil
}

// lastInstead is the last backup of a member that has failed, nil if there is none or it does not fit, and tells which.
func (s *saving) lastInstead(ctx context.Context, failed *MemberError, fits func(*Found) bool) (*Found, error) {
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
	if s.carrier.Trouble != nil {
		s.carrier.Trouble(fmt.Errorf("%w: %s", failed, instead))
	}
	return last, nil
}

// last is the last backup of a tenant, or of a namespace; nil if there is none since the tenant was created: what is older may be of
// somebody else who had the name.
func (s *saving) last(ctx context.Context, tenant, namespace string) (*Found, error) {
	last, err := s.carrier.newest(ctx, s.earlier[folderName(tenant, namespace)], s.cluster)
	if last == nil || err != nil {
		return nil, err
	}
	owner, err := goOn(ctx, s.carrier, s.carrier.Cluster.GetTenant, &adminv1.GetTenantRequest{Tenant: tenant})
	if err != nil || last.Time.Before(owner.GetTenant().GetCreateTime().AsTime()) {
		return nil, err
	}
	return s.carrier.usable(ctx, last, folderName(tenant, namespace)+" is omitted")
}

// isOwn reports whether others can be backed up though this one cannot: the cluster has answered, and it is not the caller that it refuses.
func isOwn(ctx context.Context, err error) bool {
	_, answered := errors.AsType[*connect.Error](err)
	_, lost := errors.AsType[*net.OpError](err)
	callers := []connect.Code{connect.CodePermissionDenied, connect.CodeUnauthenticated, connect.CodeUnimplemented}
	return answered && !lost && ctx.Err() == nil && !slices.Contains(callers, connect.CodeOf(err))
}

// isGone reports whether something was deleted, or has moved to another cluster.
func isGone(err error) bool {
	return err != nil && connect.CodeOf(err) == connect.CodeNotFound || hasFact(err, "elsewhere")
}

// isBusy reports whether something is in no state for what was asked.
func isBusy(err error) bool {
	return err != nil && connect.CodeOf(err) == connect.CodeFailedPrecondition && !isGone(err)
}

// tenant makes the set of a tenant.
func (s *saving) tenant(ctx context.Context, tenant string) (made *Found, err error) {
	var exported *adminv1.ExportTenantResponse
	began := time.Now()
	err = s.work(ctx, func(c *Carrier) error {
		exported, err = goOn(ctx, c, c.Cluster.ExportTenant, &adminv1.ExportTenantRequest{Tenant: tenant})
		return err
	})
	if err != nil {
		return nil, &MemberError{Member: tenant, Err: err}
	}
	s.expect(len(exported.GetNamespaces()))
	members, err := s.members(ctx, exported.GetNamespaces(), func(ctx context.Context, namespace string) (*Found, error) {
		return s.namespace(ctx, tenant, namespace)
	})
	if err != nil {
		return nil, err
	}
	err = s.work(ctx, func(c *Carrier) error {
		made, err = c.saveSet(ctx, s.cluster, tenant, began, exported.GetState(), members)
		return err
	})
	return made, err
}

// namespace backs one up. Its error is a *MemberError.
func (s *saving) namespace(ctx context.Context, tenant, namespace string) (made *Found, err error) {
	defer s.progress(1, 0, "keys")
	var earlier *Found
	for began, looked := time.Now(), false; ; {
		err = s.work(ctx, func(c *Carrier) (err error) {
			if !looked {
				looked = true
				if earlier, err = s.goesOnWith(ctx, tenant, namespace); err != nil {
					return err
				}
			}
			made, err = c.Save(ctx, tenant, namespace, earlier)
			return err
		})
		if err == nil {
			return made, nil
		}
		if !isBusy(err) || time.Since(began) > busyFor {
			return nil, &MemberError{Member: tenant + "/" + namespace, Err: err}
		}
		select { // it moves, or somebody else backs it up
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(busyPause):
		}
	}
}

// goesOnWith is the backup that the next one of a namespace goes on with; nil if that has all.
func (s *saving) goesOnWith(ctx context.Context, tenant, namespace string) (*Found, error) {
	earlier, err := s.carrier.newest(ctx, s.earlier[folderName(tenant, namespace)], s.cluster)
	if err != nil || earlier == nil || earlier.Base == "" && earlier.Bytes() < smallBytes {
		return nil, err
	}
	return s.carrier.usable(ctx, Latest(ctx, s.carrier.Place, []Found{*earlier}, tenant, namespace), allOf(tenant, namespace))
}
