package provider

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

type namespace struct {
	Name               string `tfsdk:"name"`
	DeletionProtection bool   `tfsdk:"deletion_protection"`
	ForceDestroy       bool   `tfsdk:"force_destroy"`
}

// forceDestroyAdvice includes -target, because a plain apply would recreate everything that was already destroyed.
const forceDestroyAdvice = "to delete its contents, set force_destroy = true, apply with -target for this resource, and destroy again"

func (*namespace) schema() schema.Schema {
	return schema.Schema{
		Description: "A namespace. Import ID: `NAME`.",
		Attributes: map[string]schema.Attribute{
			"name":                nameArgument("The namespace's name."),
			"deletion_protection": boolArgument("Makes plans and the cluster reject the namespace's deletion, even with `force_destroy`."),
			"force_destroy":       boolArgument("Allows destroying the namespace while it is not empty."),
		},
	}
}

func (n *namespace) identify(id string) error {
	n.Name = id
	return tenancy.ValidateName("namespace", id)
}

func (n *namespace) check(ctx context.Context, c *api.Client, prior *namespace) error {
	if err := checkName("namespace", n.Name); err != nil {
		return err
	}
	if prior != nil && prior.Name != n.Name {
		return prior.checkDelete(ctx, c)
	}
	// If a new namespace exists already, the plan may replace it: with -replace, after a taint, or at another address.
	if existing := (namespace{Name: n.Name}); prior == nil && c != nil && existing.read(ctx, c) == nil && existing.DeletionProtection {
		return fmt.Errorf("the name is in use: import the namespace unless you are replacing it\n\n%w", existing.checkDelete(ctx, c))
	}
	return nil
}

func (n *namespace) checkDelete(context.Context, *api.Client) error {
	if n.DeletionProtection {
		return protectedError("namespace", n.Name)
	}
	return nil
}

func (n *namespace) read(ctx context.Context, c *api.Client) error {
	for req := new(flotillav1.ListNamespacesRequest); ; {
		page, err := c.Tenant.ListNamespaces(ctx, req)
		for _, found := range page.GetNamespaces() {
			if found.GetName() == n.Name {
				n.DeletionProtection = found.GetDeletionProtection()
				return nil
			}
		}
		if req.PageToken = page.GetNextPageToken(); req.PageToken == "" {
			return cmp.Or(err, errNotFound)
		}
	}
}

func (n *namespace) create(ctx context.Context, c *api.Client) error {
	_, err := c.Tenant.CreateNamespaces(ctx, &flotillav1.CreateNamespacesRequest{Names: []string{n.Name}, DeletionProtection: n.DeletionProtection})
	return err
}

func (n *namespace) update(ctx context.Context, c *api.Client, prior *namespace) error {
	if n.DeletionProtection == prior.DeletionProtection {
		return nil
	}
	_, err := c.Settings.UpdateNamespace(ctx, &flotillav1.UpdateNamespaceRequest{Name: n.Name, DeletionProtection: &n.DeletionProtection})
	return err
}

func (n *namespace) delete(ctx context.Context, c *api.Client) error {
	if !n.ForceDestroy {
		contents, err := n.contents(ctx, c)
		if err != nil {
			return fmt.Errorf("check that namespace %q is empty: %w", n.Name, err)
		}
		if len(contents) > 0 {
			return fmt.Errorf("namespace %q is not empty (it has %s): %s", n.Name, strings.Join(contents, ", "), forceDestroyAdvice)
		}
	}
	_, err := c.Tenant.DeleteNamespaces(ctx, &flotillav1.DeleteNamespacesRequest{Names: []string{n.Name}})
	return err
}

// contents names the kinds of object in the namespace. Locks and elections count through their leases.
func (n *namespace) contents(ctx context.Context, c *api.Client) (kinds []string, firstErr error) {
	note := func(kind string, found bool, err error) {
		if firstErr = cmp.Or(firstErr, err); found {
			kinds = append(kinds, kind)
		}
	}
	keys, err := c.KV.Range(ctx, &flotillav1.RangeRequest{Namespace: n.Name, Keys: &flotillav1.KeyRange{}, Limit: 1, KeysOnly: true})
	if err != nil {
		return nil, err // do not wait for each of the other calls to fail too
	}
	note("keys", len(keys.GetKvs()) > 0, nil)
	leases, err := c.Leases.ListLeases(ctx, &flotillav1.ListLeasesRequest{Namespace: n.Name, Limit: 1})
	note("leases", len(leases.GetIds()) > 0, err)
	queues, err := n.hasQueues(ctx, c)
	note("queues", queues, err)
	schedules, err := c.Schedules.ListSchedules(ctx, &flotillav1.ListSchedulesRequest{Namespace: n.Name, Limit: 1})
	note("schedules", len(schedules.GetSchedules()) > 0, err)
	configs, err := c.Configs.ListConfigs(ctx, &flotillav1.ListConfigsRequest{Namespace: n.Name, Limit: 1})
	note("configuration documents", len(configs.GetConfigs()) > 0, err)
	services, err := c.Registry.ListServices(ctx, &flotillav1.ListServicesRequest{Namespace: n.Name, Limit: 1})
	note("services", len(services.GetServices()) > 0, err)
	groups, err := c.WorkGroups.ListWorkGroups(ctx, &flotillav1.ListWorkGroupsRequest{Namespace: n.Name, Limit: 1})
	note("work groups", len(groups.GetGroups()) > 0, err)
	triggers, err := c.Triggers.ListTriggers(ctx, &flotillav1.ListTriggersRequest{Namespace: n.Name})
	note("triggers", len(triggers.GetTriggers()) > 0, err)
	return kinds, firstErr
}

// hasQueues ignores drained queues without settings, which the server removes by itself after ten minutes.
func (n *namespace) hasQueues(ctx context.Context, c *api.Client) (bool, error) {
	req := &flotillav1.ListQueuesRequest{Namespace: n.Name}
	for {
		page, err := c.Queues.ListQueues(ctx, req)
		for _, q := range page.GetQueues() {
			if messages(q) > 0 || proto.Size(q.GetSettings()) > 0 || q.GetHasPushTarget() {
				return true, nil
			}
			req.After = q.GetName()
		}
		if !page.GetMore() {
			return false, err
		}
	}
}
