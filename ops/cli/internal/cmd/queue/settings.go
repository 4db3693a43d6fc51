package queue

import (
	"cmp"
	"context"
	"iter"
	"maps"
	reflect "reflect"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newSetCommand(env *term.Env) *cobra.Command {
	var given flotilla.QueueSettings
	cmd := &cobra.Command{
		Use:   "set QUEUE",
		Short: "Change a queue's settings",
		Long:  "Changes the given settings, and keeps the others. A value of 0 restores the default.",
		Example: `  $ flotilla queue set mails --deliveries-max 5 --dead-letter-queue mails/dead
  $ flotilla queue set orders --fifo --visibility 1m
  $ flotilla queue set imports --in-flight-max 20 --group-in-flight-max 2`,
	}
	f := cmd.Flags()
	for name, field := range settings(&given) {
		bindSetting(f, flagName(name), field)
	}
	config.OnCommandLine(f, "visibility", "delay")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		values := maps.Collect(settings(&given))
		return ns.Queue(args[0]).Update(ctx, func(current *flotilla.QueueSettings) {
			for name, field := range settings(current) {
				if f.Changed(flagName(name)) {
					field.Set(values[name])
				}
			}
		})
	})
}

// settings yields the name of each field of the QueueSettings message, with the matching field of the SDK's struct.
// A setting that is added to both gets a flag and appears in the JSON output, without a change to this package.
func settings(s *flotilla.QueueSettings) iter.Seq2[string, reflect.Value] {
	return func(yield func(string, reflect.Value) bool) {
		fields := new(flotillav1.QueueSettings).ProtoReflect().Descriptor().Fields()
		for i := range fields.Len() {
			field := reflect.ValueOf(s).Elem().FieldByNameFunc(func(name string) bool { return strings.EqualFold(name, fields.Get(i).JSONName()) })
			if field.IsValid() && !yield(string(fields.Get(i).Name()), field) {
				return
			}
		}
	}
}

func settingsJSON(s *flotilla.QueueSettings) (object output.Object) {
	for name, field := range settings(s) {
		object = append(object, output.Member{name + "?", field.Interface()})
	}
	return object
}

func flagName(setting string) string { return strings.ReplaceAll(setting, "_", "-") }

// bindSetting adds the flag for a setting. TestEveryQueueSettingCanBeSetAndShown fails if a type is missing here.
func bindSetting(f *pflag.FlagSet, name string, field reflect.Value) {
	help := cmp.Or(settingHelp[name], "queue setting; see docs/use/queues.md")
	switch value := field.Addr().Interface().(type) {
	case *time.Duration:
		f.DurationVar(value, name, 0, help)
	case *int:
		f.IntVar(value, name, 0, help)
	case *float64:
		f.Float64Var(value, name, 0, help)
	case *bool:
		f.BoolVar(value, name, false, help)
	case *string:
		f.StringVar(value, name, "", help)
	}
}

// settingHelp holds optional help texts, because descriptors do not contain comments.
var settingHelp = map[string]string{ //nolint:gochecknoglobals // a read-only table
	"visibility":                  "visibility timeout (default 30s)",
	"deliveries-max":              "number of deliveries before a message is dead-lettered (default unlimited)",
	"dead-letter-queue":           "queue that receives dead letters",
	"retention":                   "how long to keep unacknowledged messages (default forever)",
	"delay":                       "minimum delay before a message is delivered",
	"messages-max":                "maximum number of messages (default: the tenant's limit)",
	"dedup-window":                "how long a deduplication ID suppresses duplicates (default 5m)",
	"job-retention":               "track new messages as jobs, and keep finished jobs for this long, from 1m to 30d (default off)",
	"attempt-timeout":             "time limit per attempt, from 1s to 7d; a longer attempt fails (default unlimited)",
	"fifo":                        "deliver each group's messages in order, one at a time",
	"stops":                       "stop a group when one of its messages reaches the delivery limit",
	"in-flight-max":               "maximum number of in-flight messages across all consumers (default unlimited)",
	"deliveries-per-second":       "maximum deliveries per second across all consumers (default unlimited)",
	"group-in-flight-max":         "maximum number of in-flight messages per group (default unlimited)",
	"group-deliveries-per-second": "maximum deliveries per second per group (default unlimited)",
}
