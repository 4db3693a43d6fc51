package target

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/flotillakv/flotilla/internal/fsync"
)

// Contexts is contexts.json.
type Contexts struct {
	// Current is the name of the one in use; "" is dev nodes.
	Current string              `json:"current,omitempty"`
	Named   map[string]*Context `json:"contexts"`
}

// Context is what commands talk to.
type Context struct {
	APIURLs           []string `json:"api_urls,omitempty"`
	APIKey            string   `json:"api_key,omitempty"`
	TokenFile         string   `json:"api_token_file,omitempty"`
	CAFile            string   `json:"ca_file,omitempty"`
	Namespace         string   `json:"namespace,omitempty"`
	OpsURL            string   `json:"ops_url,omitempty"`
	OperatorTokenFile string   `json:"operator_token_file,omitempty"`
}

const (
	devNodesFile = "context.json"
	contextsFile = "contexts.json"
)

func settingsPath(name string) (string, error) {
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("find the configuration directory: %w", err)
	}
	return filepath.Join(dir, "flotilla", name), nil
}

// readSettings reads a file if there is one. An account without a home directory has none.
func readSettings(name string, into any) error {
	path, err := settingsPath(name)
	if err != nil {
		return nil //nolint:nilerr // see above
	}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("%s: %w: mend or remove it", path, err)
	}
	return nil
}

// writeSettings requires the lock of lockSettings, which also creates the directory.
func writeSettings(name string, value any) error {
	path, err := settingsPath(name)
	if err != nil {
		return err
	}
	return writeJSON(path, value)
}

// lockSettings keeps others out who change the files too, until unlock or the end of the process. Where files cannot be
// locked it goes on without: at worst a node is not found that has started at the same moment.
func lockSettings() (unlock func(), err error) {
	path, err := settingsPath("LOCK")
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, fmt.Errorf("save the context: %w", err)
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("save the context: %w", err)
	}
	for errors.Is(syscall.Flock(int(file.Fd()), syscall.LOCK_EX), syscall.EINTR) {
	}
	return func() { _ = file.Close() }, nil
}

// ReadContexts reads the named contexts.
func ReadContexts() (*Contexts, error) {
	known := &Contexts{}
	return known, readSettings(contextsFile, known)
}

// UpdateContexts changes the file of named contexts.
func UpdateContexts(change func(*Contexts) error) error {
	unlock, err := lockSettings()
	if err != nil {
		return err
	}
	defer unlock()
	known, err := ReadContexts()
	if err != nil {
		return err
	}
	if known.Named == nil {
		known.Named = make(map[string]*Context)
	}
	if err := change(known); err != nil {
		return err
	}
	return writeSettings(contextsFile, known)
}

// TenantFile is how to reach a tenant: dev.json, or tenant-NAME.json.
type TenantFile struct {
	APIURL string `json:"api_url"`
	// APIURLs are those of all nodes, if this process runs several.
	APIURLs   []string `json:"api_urls,omitempty"`
	OpsURL    string   `json:"ops_url"`
	EtcdURL   string   `json:"etcd_url"`
	EtcdURLs  []string `json:"etcd_urls,omitempty"`
	SQSURLs   []string `json:"sqs_urls,omitempty"`
	Tenant    string   `json:"tenant"`
	Namespace string   `json:"namespace"`
	APIKey    string   `json:"api_key"`
	// OperatorFile is where the credential of the first operator is, if that is on
	// this machine.
	OperatorFile string `json:"operator_file,omitempty"`
}

// ReadTenantFile reads the file at path.
func ReadTenantFile(path string) (TenantFile, error) {
	var info TenantFile
	data, err := os.ReadFile(path)
	if err != nil {
		return info, err
	}
	return info, json.Unmarshal(data, &info)
}

// WriteTenantFile writes a file for its owner's eyes only: it holds a secret.
func WriteTenantFile(path string, info TenantFile) error { return writeJSON(path, info) }

func writeJSON(path string, value any) error {
	data, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return err
	}
	return WriteSecret(path, append(data, '\n'))
}

// WriteSecret writes a file for its owner's eyes only, whole or not at all, also if others write it too.
// The file survives a power failure.
func WriteSecret(path string, data []byte) error {
	return WriteSecretWith(path, data, fsync.File)
}

// WriteSecretWith is WriteSecret with a replaceable sync function, for tests.
func WriteSecretWith(path string, data []byte, sync func(*os.File) error) error {
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.new")
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	if err = errors.Join(err, sync(file), file.Close()); err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(file.Name()))
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(sync(dir), dir.Close())
}
