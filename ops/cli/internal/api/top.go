package api

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// TopCommand is like AuditCommand for a TopAdminServiceClient. The flag --tenant requires an operator.
func TopCommand(out *output.Printer, cmd *cobra.Command, run RunFunc[adminv1connect.TopAdminServiceClient]) *cobra.Command {
	choose := bindOperatorOrTenant(out, cmd, "show your tenant's traffic", "tenant")
	return withClient(cmd, out, func() (adminv1connect.TopAdminServiceClient, error) {
		switch at, operator, err := choose(); {
		case err != nil:
			return nil, err
		case operator:
			return clientAt(at, adminv1connect.NewTopAdminServiceClient), nil
		default:
			return ownTopClient{clientAt(at, flotillav1connect.NewTopServiceClient)}, nil
		}
	}, run)
}

type ownTopClient struct {
	client flotillav1connect.TopServiceClient
}

func (c ownTopClient) GetTop(ctx context.Context, req *adminv1.GetTopRequest) (*adminv1.GetTopResponse, error) {
	traffic, err := c.client.GetTop(ctx, &flotillav1.GetTopRequest{Order: req.GetOrder(), Limit: req.GetLimit()})
	return &adminv1.GetTopResponse{Traffic: traffic}, err
}
