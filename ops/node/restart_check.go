package node

import (
	"errors"
	"log/slog"
	"sync/atomic"

	"github.com/flotillakv/flotilla/internal/network/revocation"
	"github.com/flotillakv/flotilla/ops/data/backup"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// restartCheck finds out whether the node would start again. A running node keeps using the files that it has read, so a broken
// file goes unnoticed until the next start. The check repeats the steps of a start that read them, and changes nothing.
type restartCheck struct {
	*localNode
	ports *ports
	auth  *peerAuth

	logged atomic.Pointer[string]
}

// obstacle returns why the node would not start, or "". The status is served without authentication, so details are only logged.
func (c *restartCheck) obstacle() string {
	for _, step := range []struct {
		obstacle string
		check    func() error
	}{
		{"its configuration file is invalid", c.checkSettings},
		{"a certificate, key or CA file is invalid", c.checkCertificates},
		{"its root key file is invalid", c.checkRootKeys},
		{"its join secret file is invalid", c.checkJoinSecret},
		{"its first operator file is invalid", c.checkFirstOperator},
		{"the public keys for its backups are invalid", c.checkBackupKeys},
		{"its data directory is missing or unreadable", c.checkDataDir},
		{"its disk is too full", c.checkSpace},
	} {
		if err := step.check(); err != nil {
			if old := c.logged.Swap(new(err.Error())); old == nil || *old != err.Error() {
				c.log.Warn("the node would not start again", "reason", step.obstacle, "err", err)
			}
			return step.obstacle
		}
	}
	c.logged.Store(nil)
	return ""
}

func (c *restartCheck) checkSettings() error {
	if c.cfg.CheckSettings == nil {
		return nil
	}
	return c.cfg.CheckSettings()
}

func (c *restartCheck) checkCertificates() error {
	fresh := &certificates{localNode: &localNode{cfg: c.cfg, guard: c.guard, log: slog.New(slog.DiscardHandler)}}
	if err := fresh.read(); err != nil {
		return err
	}
	for _, cert := range fresh.loaded {
		if f := revocation.Of(cert.identity.Leaf()); c.directory.IsRevoked(f.Key) || c.directory.IsRevoked(f.Certificate) {
			return errors.New("the " + cert.name + " certificate is revoked")
		}
	}
	for _, p := range c.ports.open {
		identity := fresh.get(p.cert).identity
		err := p.checkHost(identity)
		if err == nil && p.name == etcdListener {
			_, err = etcdNamespaces(c.cfg.EtcdServerNames, &port{identity: identity})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *restartCheck) checkRootKeys() error {
	if c.cfg.RootKeyFile == "" {
		return nil
	}
	keys, err := c.cfg.readRootKeys()
	if err != nil {
		return err
	}
	return masterkeys.CheckRootKey(c.directory.Records().GetCluster(), &internalv1.NodeRecord{RootKeyIds: keys.IDs(), LostRootKeyId: c.cfg.LostRootKey})
}

func (c *restartCheck) checkJoinSecret() error {
	if c.auth.keys == nil {
		return nil
	}
	return c.auth.keys.CheckFile()
}

func (c *restartCheck) checkFirstOperator() error {
	_, err := c.cfg.readFirstOperator()
	return err
}

func (c *restartCheck) checkBackupKeys() error {
	if c.cfg.Backups.To == "" || !c.cfg.hosts() {
		return nil
	}
	_, err := backup.ReadRecipients(c.cfg.Backups.EncryptTo)
	return err
}

func (c *restartCheck) checkDataDir() error {
	_, known, err := datadir.Recorded(c.dir.Path())
	if err == nil && !known {
		return errors.New(c.dir.Path() + " no longer contains the node's identity")
	}
	return err
}

func (c *restartCheck) checkSpace() error {
	free, err := c.freeBytes()
	if err == nil && c.cfg.hosts() && free < c.cfg.Disk.WithDefaults().StartBytes() {
		return errors.New("a start would wait for free disk space")
	}
	return nil
}
