package provider

import (
	"cmp"
	"context"
	"errors"

	"github.com/hashicorp/terraform-plugin-framework-validators/setvalidator"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

type allowList struct {
	Ranges  []string `tfsdk:"ranges"`
	Version uint64   `tfsdk:"version"`
}

func (*allowList) collection() (string, comparison) {
	return "ranges", equivalence[[]string](sameRanges).keeps
}

func (*allowList) schema() schema.Schema {
	return schema.Schema{
		Description: "The tenant's IP allow-list. Destroying it allows all addresses. Import ID: `tenant`.",
		Attributes: map[string]schema.Attribute{
			"ranges": schema.SetAttribute{
				Description: "Addresses and CIDR ranges. They must include the machine that runs Terraform.",
				ElementType: types.StringType, Required: true, Validators: append(noEmptyElements(), setvalidator.SizeAtLeast(1)),
			},
			"version": versionAttribute(),
		},
	}
}

func (*allowList) identify(id string) error { return checkSingletonID(id) }

func (l *allowList) check(context.Context, *api.Client, *allowList) error {
	_, err := parseKnownRanges("ranges", l.Ranges)
	return err
}

func (l *allowList) read(ctx context.Context, c *api.Client) error {
	got, err := c.Settings.GetAllowList(ctx, &flotillav1.GetAllowListRequest{})
	ranges := stringSet(got.GetAllowList().GetRanges())
	if l.Ranges, l.Version = keepSpelling(l.Ranges, ranges, sameRanges), got.GetAllowList().GetVersion(); len(ranges) == 0 {
		return cmp.Or(err, errNotFound)
	}
	return nil
}

func (l *allowList) create(ctx context.Context, c *api.Client) error {
	var empty allowList // it has a version too
	if err := empty.read(ctx, c); !errors.Is(err, errNotFound) {
		return cmp.Or(err, errExists)
	}
	return l.update(ctx, c, &empty)
}

func (l *allowList) update(ctx context.Context, c *api.Client, prior *allowList) error {
	set, err := c.Settings.SetAllowList(ctx, &flotillav1.SetAllowListRequest{Ranges: l.Ranges, IfVersion: &prior.Version})
	l.Version = set.GetAllowList().GetVersion()
	return err
}

func (l *allowList) delete(ctx context.Context, c *api.Client) error {
	return new(allowList).update(ctx, c, l)
}
