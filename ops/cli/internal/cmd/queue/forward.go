package queue

import (
	"cmp"
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/forward"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/pushflags"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newForwardCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "forward QUEUE URL",
		Short: "Deliver messages to a local URL, like a push target",
		Long: `Receives messages, and POSTs them to URL from this machine. Requests are signed and responses are
handled as for a push target. Unless you provide a signing secret, it prints a random secret.

The messages are consumed, not copied. While URL is unreachable, they stay in the queue without
using up attempts. A 410 response stops the command. When it is interrupted, running requests get
five seconds to finish. Unfinished messages become available again when --timeout ends.`,
		Example: "  $ flotilla queue forward mails http://localhost:3000 --signing-secret-env PUSH_SECRET",
	}
	flags := pushflags.BindAll(env, cmd)
	cmd.PreRunE = func(*cobra.Command, []string) error { return flags.Parse() }
	return api.WatchCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, outages *api.OutageLog) error {
		client := webhook.NewClient(webhook.Config{Allowed: webhook.Anywhere(), Dial: env.Dial})
		defer client.Close()
		settings, secret := flags.WithDefaults(), cmp.Or(flags.SigningSecret, webhook.NewSecret())
		target, err := client.Target(webhook.TargetConfig{
			URL: args[1], Headers: settings.Headers, SecretHeaders: flags.SecretHeaders, Secrets: []string{secret}, Timeout: settings.Timeout,
		})
		if err != nil {
			return exit.Usage(err)
		}
		q := ns.Queue(args[0])
		info, err := q.Info(ctx)
		if err != nil {
			return err
		}
		if info.HasPushTarget {
			env.Note("the queue also has a push target, which competes for messages unless it is paused")
		}
		if flags.SigningSecret == "" {
			env.Note("signing secret:", secret)
		}
		env.Notef("forwarding %s; press Ctrl-C to stop", term.Quote(args[0]))
		return forward.Run(ctx, forward.Config{
			Namespace: cmp.Or(ns.Name, "default"), QueueName: args[0], Queue: q, Target: target, Settings: settings, Outages: outages,
			Report: func(m *flotilla.Message, result webhook.Result, action string) {
				term.Writef(env.Out, "message %d, attempt %d, %v: %s: %s\n",
					m.ID, m.Deliveries, result.Duration.Round(time.Millisecond), action, cmp.Or(result.Reason, "HTTP "+output.Int(result.Status)))
			},
		})
	})
}
