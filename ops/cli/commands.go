package cli

import (
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/child"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/audit"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/backup"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/bench"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/cert"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/console"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/contexts"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/debug"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/demo"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/election"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/etcd"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/issuer"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/job"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/key"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/kv"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/lease"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/lock"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/login"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/masterkey"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/namespace"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/network"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/node"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/operator"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/origin"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/placement"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/push"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/queue"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/quota"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/ratelimit"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/recovery"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/schedule"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/serve"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/service"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/shard"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/sso"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/status"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/template"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/tenant"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/top"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/trigger"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/upgrade"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/verify"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/workgroup"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
)

// addCommands adds the top-level commands under the headings of the help. Register a new noun here.
func addCommands(root *cobra.Command, e *Env) {
	env := e.forCommands()
	cmdline.AddCommands(root, "Get started",
		serve.NewDevCommand(env, e.Embedded), demo.NewCommand(env, e.Embedded), console.NewCommand(env))
	cmdline.AddCommands(root, "Connect to a cluster",
		contexts.NewCommand(env), login.NewCommand(env, false), login.NewLogoutCommand(env, false))
	cmdline.AddCommands(root, "Store data and configuration",
		kv.NewCommand(env), config.NewCommand(env), template.NewCommand(env))
	cmdline.AddCommands(root, "Coordinate processes",
		lease.NewCommand(env), lock.NewCommand(env), election.NewCommand(env), service.NewCommand(env), workgroup.NewCommand(env), ratelimit.NewCommand(env))
	cmdline.AddCommands(root, "Send messages and run jobs",
		queue.NewCommand(env), job.NewCommand(env), push.NewCommand(env), schedule.NewCommand(env), trigger.NewCommand(env))
	cmdline.AddCommands(root, "Manage a tenant",
		namespace.NewCommand(env), quota.NewCommand(env), audit.NewCommand(env), etcd.NewCommand(env))
	cmdline.AddCommands(root, "Control access",
		key.NewCommand(env), issuer.NewCommand(env), sso.NewCommand(env, false), origin.NewCommand(env), network.NewCommand(env))
	cmdline.AddCommands(root, "Operate a cluster",
		serve.NewCommand(env, e.Embedded), cert.NewCommand(env), tenant.NewCommand(env), operator.NewCommand(env), masterkey.NewCommand(env),
		node.NewCommand(env), shard.NewCommand(env), placement.NewCommand(env), upgrade.NewCommand(env), backup.NewCommand(env), recovery.NewCommand(env))
	cmdline.AddCommands(root, "Test and troubleshoot",
		status.NewCommand(env), top.NewCommand(env), verify.NewCommand(env), bench.NewCommand(env), debug.NewCommand(env), newVersionCommand(e))
	root.AddCommand(child.NewSupervisorCommand())
}
