package backup

import (
	"slices"
	"time"

	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/backup"
)

// warnOfOmissions lists what a backup lacks, and says how to get a complete one.
func warnOfOmissions(env *term.Env, heading string, set *backup.Manifest, omitted []backup.Omission) {
	if len(omitted) == 0 {
		return
	}
	lines := []string{"warning: " + heading + ":"}
	for _, o := range omitted {
		lines = append(lines, "  - "+o.Describe())
	}
	lacksSecrets := slices.ContainsFunc(set.Omissions(), backup.Omission.NeedsMasterKey)
	switch {
	case set.Tenant != "":
		lines = append(lines, "To keep these, back up the cluster with --all, and restore it with --all.")
	case set.Records == "":
		lines = append(lines, "To include these, a backup requires feature level 11 and a flotilla command that supports it.")
	case slices.Contains(set.Omitted, backup.OmitsOperators):
		lines = append(lines, "Only an owner can back up operator credentials. Secrets require a root key, or an owner and --encrypt-to.")
	case lacksSecrets:
		lines = append(lines, "To include secrets, give the cluster a root key, or back up with --encrypt-to.")
	case slices.Contains(set.Omitted, backup.OmitsSessions):
		lines = append(lines, "Only a backup with --encrypt-to contains sessions.")
	}
	for _, line := range lines {
		term.Writeln(env.Err, line)
	}
}

// warnOfRevocations says that a restore brings back the access that was withdrawn after the backup.
func warnOfRevocations(env *term.Env, set *backup.Manifest, newKeys bool) {
	what, advice := "API keys and other credentials, issuers, roles and allow-lists", "Repeat those changes after the restore, or use --api-keys new."
	if newKeys {
		what, advice = "Issuers, single sign-on roles and allow-lists", "Repeat those changes after the restore."
	}
	term.Writef(env.Err, "warning: revocations after %s are undone. %s return to their state at that time. %s\n", set.Time.Format(time.RFC3339), what, advice)
	if newKeys {
		term.Writeln(env.Err, "warning: --api-keys new restores no API keys, AWS access keys, etcd users or their roles, operator credentials or sessions")
	}
}
