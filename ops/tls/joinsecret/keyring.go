package joinsecret

import (
	"cmp"
	"crypto/ecdh"
	"crypto/hpke"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

const (
	// copyName is the file in the data directory. Unless it is encrypted, it is a valid join secret file.
	copyName = "join.secret"
	// encryptedPrefix marks a copy that a root key encrypts.
	encryptedPrefix = "encrypted:"
	copyPurpose     = "join secret"
	// triedMax limits the cluster secrets that a node tries before it knows its cluster.
	triedMax = 16
)

var errNoFile = errors.New("there is no join secret file")

// Config configures a Keyring.
type Config struct {
	// File is the path of the join secret file, or "" if there is none.
	File string
	// Optional allows a File that cannot be read or created.
	Optional bool
	// DataDir is the node's data directory, which does not have to exist yet.
	DataDir string
	// RootKeys encrypt the copy in the data directory. They may be nil.
	RootKeys *secrets.RootKeys
	Log      *slog.Logger
}

// A Keyring holds a node's join secrets. It is safe for concurrent use.
type Keyring struct {
	cfg       Config
	recipient hpke.PrivateKey
	// own has the own secrets. Without a file and a copy, it has one that is only in memory.
	own []*secret

	mu     sync.Mutex
	inFile []*secret
	// copied is the secret in the data directory, or nil. copiedWith is the ID of the root key that encrypts it, or "".
	copied     *secret
	copiedWith string
	generated  *secret
	// configs caches the results of TLS, by the IDs of their secrets.
	configs map[string][2]*tls.Config
}

// Open reads a node's secrets. If the file has no own secret, Open adds one.
func Open(cfg Config) (*Keyring, error) {
	recipient, err := hpke.DHKEM(ecdh.X25519()).GenerateKey()
	if err != nil {
		return nil, fmt.Errorf("generate a key: %w", err)
	}
	k := &Keyring{cfg: cfg, recipient: recipient, configs: make(map[string][2]*tls.Config)}
	k.readCopy()
	fresh := generate(false)
	if cfg.File != "" {
		k.inFile, err = readOrCreate(cfg.File, fresh)
		if errors.Is(err, errInvalid) || err != nil && !cfg.Optional {
			return nil, err
		}
		if err != nil {
			cfg.Log.Warn("cannot use the default join secret file: set --join-secret-file to a writable path outside the data directory", "err", err)
		}
	}
	if k.own = ofKind(k.inFile, false); len(k.inFile) == 0 && k.copied == nil {
		k.own = []*secret{fresh}
	}
	return k, nil
}

func readOrCreate(path string, fresh *secret) ([]*secret, error) {
	hasOwn := func(list []*secret) bool { return len(ofKind(list, false)) > 0 }
	list, err := readFile(path)
	if hasOwn(list) || errors.Is(err, errInvalid) {
		return list, err
	}
	added, err := addToFile(path, fresh, hasOwn)
	if err != nil && len(list) > 0 {
		return list, nil // a read-only file with a cluster secret is enough to join that cluster
	}
	return added, err
}

// CheckFile returns an error if the file has changed so that Open would reject it. It changes nothing.
func (k *Keyring) CheckFile() error {
	if k.cfg.File == "" {
		return nil
	}
	_, err := readFile(k.cfg.File)
	if errors.Is(err, errInvalid) || !k.cfg.Optional && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// HasFile reports whether the node could read or create its join secret file.
func (k *Keyring) HasFile() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.inFile) > 0
}

// Has reports whether the node has the secret with an ID.
func (k *Keyring) Has(id string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.find(id) != nil
}

// Describe returns the node's part of the catalog, for a cluster that uses the secret with an ID.
func (k *Keyring) Describe(id string) *internalv1.NodeJoinSecret {
	k.mu.Lock()
	defer k.mu.Unlock()
	d := &internalv1.NodeJoinSecret{OwnId: cmp.Or(k.own...).id(), Recipient: k.recipient.PublicKey().Bytes()}
	if s := k.find(id); s != nil && id != d.GetOwnId() {
		d.HeldId, d.Shares = id, s.ofCluster
	}
	return d
}

// TLS returns the configurations for a node whose cluster uses the secret with an ID. It is "" if the node does not know that yet.
// The client configuration then tries all secrets.
func (k *Keyring) TLS(id string) (server, client *tls.Config, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	accepted := slices.Clone(k.own)
	if s := cmp.Or(k.find(id), k.copied); s != nil && find(accepted, s.id()) == nil { // J2
		accepted = append(accepted, s)
	}
	if server, client, err = k.configsOf(accepted); err != nil || id != "" {
		return server, client, err
	}
	others := ofKind(k.inFile, true)
	_, client, err = k.configsOf(slices.Concat(accepted, others[max(0, len(others)-triedMax):]))
	return server, client, err
}

func (k *Keyring) configsOf(list []*secret) (server, client *tls.Config, err error) {
	var ids strings.Builder
	for _, s := range list {
		ids.WriteString(s.id())
	}
	if pair, ok := k.configs[ids.String()]; ok {
		return pair[0], pair[1], nil
	}
	if server, client, err = tlsConfigs(list); err == nil {
		k.configs[ids.String()] = [2]*tls.Config{server, client}
	}
	return server, client, err
}

// Copy stores the secret with an ID in the data directory, if the node has it. The node then still reaches its cluster if the file is
// lost or replaced, as in a container's home directory. The caller must have locked the data directory.
func (k *Keyring) Copy(id string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if s := k.find(id); s != nil {
		return k.saveCopy(s)
	}
	return nil
}

func (k *Keyring) saveCopy(s *secret) error {
	if k.fileIsCopy() && find(k.inFile, s.id()) != nil {
		return nil // an encrypted copy would make the file invalid, and a plain one would drop its other secrets
	}
	rootKey, text := "", s.line()
	if find(k.inFile, s.id()) != nil { // J3
		rootKey = cmp.Or(k.cfg.RootKeys.IDs()...)
	}
	if k.copied.id() == s.id() && k.copiedWith == rootKey {
		return nil
	}
	if rootKey != "" {
		encrypted, err := k.cfg.RootKeys.Wrap(rootKey, copyPurpose, []byte(text))
		if err != nil {
			return err
		}
		text = encryptedPrefix + rootKey + ":" + base64.StdEncoding.EncodeToString(encrypted) + "\n"
	}
	if err := fsync.WriteFile(k.copyPath(), []byte(text)); err != nil {
		return err
	}
	k.copied, k.copiedWith = s, rootKey
	return nil
}

// readCopy ignores a copy that is missing, damaged, or encrypted with a lost root key. Copy replaces it with the file's secret.
func (k *Keyring) readCopy() {
	text, _ := os.ReadFile(k.copyPath())
	rootKey := ""
	if rest, ok := strings.CutPrefix(string(text), encryptedPrefix); ok {
		var encoded string
		rootKey, encoded, _ = strings.Cut(rest, ":")
		encrypted, _ := base64.StdEncoding.DecodeString(encoded)
		text, _ = k.cfg.RootKeys.Unwrap(copyPurpose, encrypted)
	}
	if list, _ := parse(string(text)); len(list) > 0 {
		k.copied, k.copiedWith = list[0], rootKey
	}
}

// fileIsCopy reports whether the operator has put the join secret file where the copy belongs.
func (k *Keyring) fileIsCopy() bool {
	file, fileErr := os.Stat(k.cfg.File)
	copied, copyErr := os.Stat(k.copyPath())
	return fileErr == nil && copyErr == nil && os.SameFile(file, copied)
}

func (k *Keyring) copyPath() string { return filepath.Join(k.cfg.DataDir, copyName) }

func (k *Keyring) find(id string) *secret { return find(k.all(), id) }

func (k *Keyring) all() []*secret {
	all := slices.Concat(k.own, k.inFile)
	if k.copied != nil {
		all = append(all, k.copied)
	}
	return all
}
