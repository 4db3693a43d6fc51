package key

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
)

func newUpdateCommand(env *term.Env) *cobra.Command {
	req := &flotillav1.UpdateAPIKeyRequest{}
	var description string
	var limits limitFlags
	cmd := &cobra.Command{
		Use:   "update ID",
		Short: "Change an API key's limits or description",
		Long: `Changes the given settings, and keeps the others. A key shares its limits with its tokens and its
replacements. Rates apply across all nodes, and connections_max applies per node. A key with limits
cannot change limits or create keys.`,
		Example: `  $ flotilla key update kvu2hbl4ykk5xtsq --limit requests_per_second=20 --limit connections_max=5
  $ flotilla key update kvu2hbl4ykk5xtsq --limit requests_per_second=0   # removes the limit`,
		PreRunE: func(cmd *cobra.Command, _ []string) (err error) {
			if cmd.Flags().Changed("description") {
				req.Description = &description
			} else if len(limits) == 0 {
				return exit.Usage(errors.New("nothing to change: use --limit or --description"))
			}
			req.Limits, err = limits.parse()
			return err
		},
	}
	cmd.Flags().StringVar(&description, "description", "", "description of the key")
	limits.bind(cmd)
	return api.SettingsCommand(env, cmd, func(ctx context.Context, settings flotillav1connect.SettingsServiceClient, out *output.Printer, args []string) error {
		req.Id = args[0]
		updated, err := settings.UpdateAPIKey(ctx, req)
		if err != nil {
			return err
		}
		return out.PrintDone(fmt.Sprintf("%s is updated; limits: %s", args[0], tenancy.ParseKeyLimits("", updated.GetApiKey().GetLimits())))
	})
}

const limitNames = "requests_per_second, bytes_per_second or connections_max"

// limitFlags holds the values of --limit.
type limitFlags []string

func (f *limitFlags) bind(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar((*[]string)(f), "limit", nil, "limit of the key as `name=value`: "+limitNames+"; 0 means none; can be repeated")
	config.OnCommandLine(cmd.Flags(), "limit")
}

func (f *limitFlags) parse() (limits *flotillav1.APIKeyLimits, _ error) {
	for _, pair := range *f {
		if limits == nil {
			limits = &flotillav1.APIKeyLimits{}
		}
		name, text, _ := strings.Cut(pair, "=")
		field := limits.ProtoReflect().Descriptor().Fields().ByTextName(name)
		value, err := strconv.ParseUint(text, 10, 63)
		if field == nil || err != nil {
			return nil, exit.Usage(fmt.Errorf("invalid --limit %q: expected NAME=NUMBER, where NAME is %s", pair, limitNames))
		}
		limits.ProtoReflect().Set(field, protoreflect.ValueOfUint64(value))
	}
	return limits, nil
}
