package joinsecret

import (
	"crypto/tls"
	"encoding/hex"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// machine returns the configuration of a node on a machine of its own. The file has the given text, or is missing.
func machine(t *testing.T, text string) Config {
	t.Helper()
	cfg := Config{File: filepath.Join(t.TempDir(), "flotilla", "join.secret"), DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
	if text != "" {
		require.NoError(t, os.Mkdir(filepath.Dir(cfg.File), 0o700))
		require.NoError(t, os.WriteFile(cfg.File, []byte(text), 0o600))
	}
	return cfg
}

func open(t *testing.T, cfg Config) *Keyring {
	t.Helper()
	k, err := Open(cfg)
	require.NoError(t, err)
	return k
}

func ownID(k *Keyring) string { return k.Describe("").GetOwnId() }

// connect performs a handshake between two nodes, given the ID of the secret that each believes its cluster to use.
func connect(t *testing.T, from *Keyring, fromID string, to *Keyring, toID string) error {
	t.Helper()
	_, client, err := from.TLS(fromID)
	require.NoError(t, err)
	server, _, err := to.TLS(toID)
	require.NoError(t, err)
	return handshake(t, client, server)
}

func handshake(t *testing.T, client, server *tls.Config) error {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	a, err := net.Dial("tcp", listener.Addr().String())
	require.NoError(t, err)
	defer a.Close()
	b, err := listener.Accept()
	require.NoError(t, err)
	defer b.Close()
	dialed := make(chan error, 1)
	go func() { dialed <- tls.Client(a, client).HandshakeContext(t.Context()) }()
	return errors.Join(tls.Server(b, server).HandshakeContext(t.Context()), <-dialed)
}

func TestNodesConnectOnlyIfTheyShareASecret(t *testing.T) {
	t.Parallel()
	a, b := generate(false).line(), generate(false).line()
	onlyA, onlyB, both := open(t, machine(t, a)), open(t, machine(t, b)), open(t, machine(t, b+a))
	require.NoError(t, connect(t, onlyA, "", open(t, machine(t, a)), ""))
	require.NoError(t, connect(t, onlyA, "", both, ""))
	require.NoError(t, connect(t, both, "", onlyA, ""))
	require.NoError(t, connect(t, onlyB, "", both, ""))
	require.Error(t, connect(t, onlyA, "", onlyB, ""))

	// Each side verifies the other, even if the other verifies nothing.
	server, client, err := onlyA.TLS("")
	require.NoError(t, err)
	otherServer, otherClient, err := onlyB.TLS("")
	require.NoError(t, err)
	otherServer.ClientAuth, otherClient.InsecureSkipVerify = tls.NoClientCert, true
	require.ErrorContains(t, handshake(t, otherClient, server), "unknown authority")
	require.ErrorContains(t, handshake(t, client, otherServer), "unknown authority")
}

// Nodes of different releases must derive the same CA from a secret.
func TestDerivedAuthorityIsStable(t *testing.T) {
	t.Parallel()
	root, _, err := rootOf(&secret{random: make([]byte, secrets.KeyBytes)})
	require.NoError(t, err)
	require.Equal(t, "Flotilla join secret 34ce0b031abf5f1f", root.Subject.CommonName)
	require.Equal(t, "302a300506032b6570032100b8158843c777ec1ec181481072cc16143fe83a2b5feb3a6743068fcc1b625c51", hex.EncodeToString(root.RawSubjectPublicKeyInfo))
}

func TestNodesThatStartTogetherGenerateOnePrivateSecret(t *testing.T) {
	t.Parallel()
	cfg := machine(t, "")
	keyrings, errs := make([]*Keyring, 8), make([]error, 8)
	var starting sync.WaitGroup
	for i := range keyrings {
		starting.Go(func() { keyrings[i], errs[i] = Open(cfg) })
	}
	starting.Wait()
	require.NoError(t, errors.Join(errs...))
	for _, k := range keyrings {
		require.Equal(t, ownID(keyrings[0]), ownID(k))
	}
	info, err := os.Stat(cfg.File)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
}

func TestFilesAsEditorsSaveThem(t *testing.T) {
	t.Parallel()
	s := generate(false)
	line := strings.TrimSpace(s.line())
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(line + "\r\n")
	require.NoError(t, err)
	for _, text := range []string{line, "\ufeff" + line + "\r\n", "# production\n\n  " + line + "  \n", hex.EncodeToString(s.random), wide} {
		cfg := machine(t, text)
		id, err := open(t, cfg).Generate()
		require.NoError(t, err)
		again := open(t, cfg)
		require.Equal(t, s.id(), ownID(again), "%q", text)
		require.True(t, again.Has(id), "%q", text)
	}
}

func TestUnsafeFilesAreRejected(t *testing.T) {
	t.Parallel()
	cfg := machine(t, "hunter2\n")
	cfg.Optional = true
	_, err := Open(cfg)
	require.ErrorContains(t, err, "line 1 is not a join secret")
	require.NotContains(t, err.Error(), "hunter2")

	cfg = machine(t, generate(false).line())
	require.NoError(t, os.Chmod(cfg.File, 0o644))
	_, err = Open(cfg)
	require.ErrorContains(t, err, "chmod 600")
}

func TestOnlyAClusterSecretIsSharedAndOnlyItsClusterAcceptsIt(t *testing.T) {
	t.Parallel()
	second := machine(t, "")
	a, b, stranger := open(t, machine(t, "")), open(t, second), open(t, machine(t, ""))
	recipient := b.Describe("").GetRecipient()
	_, err := a.Share(ownID(a), recipient)
	require.Error(t, err, "J1")

	id, err := a.Generate()
	require.NoError(t, err)
	encrypted, err := a.Share(id, recipient)
	require.NoError(t, err)
	require.Error(t, stranger.Receive(id, encrypted))
	require.Error(t, b.Receive(ownID(a), encrypted))
	require.NoError(t, b.Receive(id, encrypted))
	require.NoError(t, connect(t, a, id, b, id))

	second.DataDir = t.TempDir()
	replaced := open(t, second)
	require.NoError(t, connect(t, replaced, "", a, id), "a node with a new disk finds its cluster")
	require.Error(t, connect(t, a, id, replaced, ownID(replaced)), "J2")
}

func TestCopyOutlastsTheFile(t *testing.T) {
	t.Parallel()
	rootKeys := func() *secrets.RootKeys {
		keys, err := secrets.ParseRootKeys(generate(false).line())
		require.NoError(t, err)
		return keys
	}
	s := generate(false)
	cfg := machine(t, s.line())
	isReadable := func() bool {
		text, err := os.ReadFile(filepath.Join(cfg.DataDir, copyName))
		require.NoError(t, err)
		return strings.Contains(string(text), s.line())
	}
	restart := func() {
		k := open(t, cfg)
		require.True(t, k.Has(s.id()))
		require.NoError(t, k.Copy(s.id()))
	}
	restart()
	for range 2 { // a root key is added, and then lost
		cfg.RootKeys = rootKeys()
		restart()
		require.False(t, isReadable(), "J3")
	}
	require.NoError(t, os.Remove(cfg.File))
	restart()
	cfg.RootKeys = rootKeys()
	restart()
}

func TestFileInTheDataDirectoryIsNotReplacedByTheCopy(t *testing.T) {
	t.Parallel()
	cfg := machine(t, "")
	cfg.File = filepath.Join(cfg.DataDir, copyName)
	var err error
	cfg.RootKeys, err = secrets.ParseRootKeys(generate(false).line())
	require.NoError(t, err)
	first := open(t, cfg)
	id, err := first.Generate()
	require.NoError(t, err)
	require.NoError(t, first.Copy(id))
	again := open(t, cfg)
	require.Equal(t, ownID(first), ownID(again))
	require.True(t, again.Has(id))
}

func TestNodeWithoutAWritableFileKeepsItsSecretInTheDataDirectory(t *testing.T) {
	t.Parallel()
	cfg := machine(t, "")
	cfg.File = filepath.Join(os.DevNull, "join.secret")
	_, err := Open(cfg)
	require.Error(t, err, "a file that the operator has named is required")
	cfg.Optional = true
	first := open(t, cfg)
	id := ownID(first)
	require.NoError(t, first.Copy(id))
	require.NoError(t, connect(t, open(t, cfg), id, first, id))
}

func FuzzParse(f *testing.F) {
	f.Add(generate(false).line() + "# comment\r\n" + generate(true).line())
	f.Fuzz(func(t *testing.T, text string) {
		list, _ := parse(text)
		for _, s := range list {
			again, err := parse(s.line())
			require.NoError(t, err)
			require.Equal(t, []*secret{s}, again)
		}
	})
}
