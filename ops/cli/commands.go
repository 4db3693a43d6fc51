package cli

import (
	"slices"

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
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

// A noun is a top-level command. Building all of them takes several milliseconds, so a command line builds only the one it names.
type noun struct {
	name  string
	build func(*term.Env) *cobra.Command
}

// A section has the nouns under one heading of the help.
type section struct {
	heading string
	nouns   []noun
}

// with binds the second argument of a constructor.
func with[T any](build func(*term.Env, T) *cobra.Command, argument T) func(*term.Env) *cobra.Command {
	return func(env *term.Env) *cobra.Command { return build(env, argument) }
}

// sections lists the top-level commands. Register a new noun here.
func sections(e *Env) []section {
	return []section{
		{"Get started", []noun{
			{"dev", with(serve.NewDevCommand, e.Embedded)},
			{"demo", with(demo.NewCommand, e.Embedded)},
			{"console", console.NewCommand},
		}},
		{"Connect to a cluster", []noun{
			{"context", contexts.NewCommand},
			{"login", with(login.NewCommand, false)},
			{"logout", with(login.NewLogoutCommand, false)},
		}},
		{"Store data and configuration", []noun{
			{"kv", kv.NewCommand},
			{"config", config.NewCommand},
			{"template", template.NewCommand},
		}},
		{"Coordinate processes", []noun{
			{"lease", lease.NewCommand},
			{"lock", lock.NewCommand},
			{"election", election.NewCommand},
			{"service", service.NewCommand},
			{"workgroup", workgroup.NewCommand},
			{"ratelimit", ratelimit.NewCommand},
		}},
		{"Send messages and run jobs", []noun{
			{"queue", queue.NewCommand},
			{"job", job.NewCommand},
			{"push", push.NewCommand},
			{"schedule", schedule.NewCommand},
			{"trigger", trigger.NewCommand},
		}},
		{"Manage a tenant", []noun{
			{"namespace", namespace.NewCommand},
			{"quota", quota.NewCommand},
			{"audit", audit.NewCommand},
			{"etcd", etcd.NewCommand},
		}},
		{"Control access", []noun{
			{"key", key.NewCommand},
			{"issuer", issuer.NewCommand},
			{"sso", with(sso.NewCommand, false)},
			{"origin", origin.NewCommand},
			{"allowlist", network.NewCommand},
		}},
		{"Operate a cluster", []noun{
			{"serve", with(serve.NewCommand, e.Embedded)},
			{"cert", cert.NewCommand},
			{"tenant", tenant.NewCommand},
			{"operator", operator.NewCommand},
			{"master-key", masterkey.NewCommand},
			{"node", node.NewCommand},
			{"shard", shard.NewCommand},
			{"placement", placement.NewCommand},
			{"upgrade", upgrade.NewCommand},
			{"backup", backup.NewCommand},
			{"recover", recovery.NewCommand},
		}},
		{"Test and troubleshoot", []noun{
			{"status", status.NewCommand},
			{"top", top.NewCommand},
			{"verify", verify.NewCommand},
			{"bench", bench.NewCommand},
			{"debug", debug.NewCommand},
			{"version", func(*term.Env) *cobra.Command { return newVersionCommand(e) }},
		}},
	}
}

// addCommands adds the noun with the given name. If there is none, it adds all commands, under the headings of the help.
func addCommands(root *cobra.Command, e *Env, name string) {
	env, all := e.forCommands(), sections(e)
	for _, s := range all {
		if i := slices.IndexFunc(s.nouns, func(n noun) bool { return n.name == name }); i >= 0 {
			root.AddCommand(s.nouns[i].build(env))
			return
		}
	}
	for _, s := range all {
		var commands []*cobra.Command
		for _, n := range s.nouns {
			commands = append(commands, n.build(env))
		}
		cmdline.AddCommands(root, s.heading, commands...)
	}
	root.AddCommand(child.NewSupervisorCommand())
}
