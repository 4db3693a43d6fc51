// Package backup implements `flotilla backup`, which creates, restores and prunes backups.
package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/backup"
)

// NewCommand returns `flotilla backup`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("backup", "Back up and restore namespaces (operators only)",
		newCreateCommand(env), newListCommand(env), newVerifyCommand(env), newRestoreCommand(env), newForkCommand(env),
		newRewindCommand(env), newPruneCommand(env))
}

// backupJSON is the JSON output for a backup.
type backupJSON struct {
	Path      string            `json:"path"`
	Tenant    string            `json:"tenant,omitempty"`
	Namespace string            `json:"namespace,omitempty"`
	Time      *time.Time        `json:"time,omitempty"`
	Revision  uint64            `json:"revision,omitempty,string"`
	Keys      uint64            `json:"keys,omitempty,string"`
	Base      string            `json:"base,omitempty"`
	Members   int               `json:"members,omitempty"`
	Packed    *packedJSON       `json:"packed,omitempty"`
	Missing   []string          `json:"missing,omitempty"`
	Stale     []string          `json:"stale,omitempty"`
	Cluster   string            `json:"cluster,omitempty"`
	Records   string            `json:"records,omitempty"`
	Omitted   []backup.Omission `json:"omitted,omitempty"`
	RootKey   string            `json:"root_key,omitempty"`
	Encrypted bool              `json:"encrypted,omitempty"`
	Bytes     int               `json:"bytes,omitempty"`
	Error     string            `json:"error,omitempty"`
}

// packedJSON counts the records in a packed set. An incremental set contains only the changed records.
type packedJSON struct {
	Tenants    int `json:"tenants"`
	Namespaces int `json:"namespaces"`
}

// packedText is the text form of packedJSON.
func packedText(m *backup.Manifest) string {
	text := fmt.Sprintf("%d tenants and %d namespaces", m.Packed.Tenants, m.Packed.Namespaces)
	if m.Base != "" {
		text += " changed"
	}
	return text
}

func backupToJSON(at location, folder string, m *backup.Manifest, err error) backupJSON {
	result := backupJSON{Path: at.path(folder)}
	if m != nil {
		result.Tenant, result.Namespace, result.Time, result.Revision, result.Keys, result.Bytes = m.Tenant, m.Namespace, &m.Time, m.Revision, m.Keys, m.Bytes()
		result.Base, result.Members, result.Missing, result.Encrypted = m.Base, len(m.Members), m.Missing, len(m.EncryptedTo) > 0
		result.Records, result.Omitted, result.Stale, result.Cluster = m.Records, m.Omissions(), m.Stale, m.Cluster()
		if result.RootKey = m.RootKey; m.Packed != nil {
			result.Packed = &packedJSON{m.Packed.Tenants, m.Packed.Namespaces}
		}
	}
	if err != nil {
		result.Error = err.Error()
	}
	return result
}

// newCopier returns a Copier that transfers data between a cluster and a backup location, and shows its progress.
func newCopier(env *term.Env, client api.AdminClient, at location) *backup.Copier {
	return &backup.Copier{
		Cluster: client, Place: at.Place, Keys: at.keys, Limit: at.rate.Limiter(), Progress: output.NewProgressBar(env).Draw,
		Trouble: func(err error) { env.Notef("retrying: %s", exit.Describe(err)) }, PushTargets: new(atomic.Bool), Triggers: new(atomic.Bool),
	}
}

// WarnOfPausedTargets explains how to resume the push targets and triggers that were copied, if there were any.
func WarnOfPausedTargets(env *term.Env, copier *backup.Copier) {
	if copier.Triggers.Load() {
		env.Note("warning: triggers are paused: see 'flotilla trigger list' and 'flotilla trigger resume'")
	}
	if copier.PushTargets.Load() {
		env.Note("warning: push targets are paused: see 'flotilla push list' and 'flotilla push resume'.",
			"In another cluster or tenant, first run 'flotilla push set' with each target's secrets")
	}
}

// NewTransfer is like newCopier, for copies that use no backup location. A rate of 0 is unlimited.
func NewTransfer(env *term.Env, client api.AdminClient, rate backup.Rate) *backup.Copier {
	return newCopier(env, client, location{rate: rate})
}

// locationFlags configures access to a backup location.
type locationFlags struct {
	recipients, identities []string
	rate                   backup.Rate
	lockFor                time.Duration
}

// BindRate adds --rate to a command that copies data to or from a cluster.
func BindRate(f *pflag.FlagSet, rate *backup.Rate) {
	f.Var(rate, "rate", "maximum transfer rate before compression, such as 20MB/s")
}

// bindWriting adds the flags for writing backups.
func (p *locationFlags) bindWriting(f *pflag.FlagSet) {
	f.StringArrayVar(&p.recipients, "encrypt-to", nil, "encrypt to this age public `key`, or to the keys in a file; can be repeated")
	f.DurationVar(&p.lockFor, "lock-for", 0, "protect the backup from deletion for this long, such as 30d; requires an S3 bucket with Object Lock")
}

// bindReading adds the flags for decrypting backups.
func (p *locationFlags) bindReading(f *pflag.FlagSet) {
	f.StringArrayVar(&p.identities, "identity", nil, "`file` with the age private key that decrypts the backups; can be repeated")
}

// location is an open backup location.
type location struct {
	backup.Place
	address backup.Address
	keys    backup.Keys
	rate    backup.Rate
	// named is true if the command's argument was the folder of one backup.
	named bool
}

// path returns the full address of a folder.
func (l location) path(folder string) string { return l.address.Folder(folder).String() }

// open opens the backup location at an address.
func (p *locationFlags) open(ctx context.Context, text string) (at location, err error) {
	if at.address, err = backup.ParseAddress(text); err != nil {
		return at, exit.Usage(err)
	}
	return p.openAt(ctx, at.address)
}

func (p *locationFlags) openAt(ctx context.Context, address backup.Address) (at location, err error) {
	at.address, at.rate = address, p.rate
	if at.keys.To, err = backup.ReadRecipients(p.recipients); err != nil {
		return at, exit.Usage(err)
	}
	if at.keys.With, err = backup.ReadIdentities(p.identities); err != nil {
		return at, exit.Usage(err)
	}
	if err := backup.CheckLock(address, p.lockFor); err != nil {
		return at, exit.Usage(err)
	}
	at.Place, err = backup.OpenLockedPlace(ctx, address, p.lockFor)
	return at, err
}

// find lists the backups at an address, which is either a backup location or a single backup.
func (p *locationFlags) find(ctx context.Context, text string) (at location, list []backup.Found, err error) {
	address, err := backup.ParseAddress(text)
	if err != nil {
		return at, nil, exit.Usage(err)
	}
	if place, folder := address.Split(); folder != "" {
		if at, err = p.openAt(ctx, place); err != nil {
			return at, nil, err
		}
		one, err := backup.Open(ctx, at, folder)
		if _, unusable := errors.AsType[*backup.StoreError](err); unusable {
			return at, nil, err
		}
		if !errors.Is(err, backup.ErrUnfinished) {
			at.named = true
			return at, []backup.Found{{Folder: folder, Manifest: one, Err: err}}, nil
		}
	}
	if at, err = p.openAt(ctx, address); err != nil {
		return at, nil, err
	}
	list, err = backup.List(ctx, at)
	if errors.Is(err, fs.ErrNotExist) {
		err = exit.Usage(err)
	}
	return at, list, err
}
