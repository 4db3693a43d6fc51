package target

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// Contexts is the content of contexts.json.
type Contexts struct {
	// Current is the name of the current context. "" selects dev nodes.
	Current string              `json:"current,omitempty"`
	Named   map[string]*Context `json:"contexts"`
}

// A Context holds the addresses and credentials of a cluster.
type Context struct {
	APIURLs           []string `json:"api_urls,omitempty"`
	APIKey            string   `json:"api_key,omitempty"`
	TokenFile         string   `json:"api_token_file,omitempty"`
	CAFile            string   `json:"ca_file,omitempty"`
	Namespace         string   `json:"namespace,omitempty"`
	OpsURL            string   `json:"ops_url,omitempty"`
	OperatorTokenFile string   `json:"operator_token_file,omitempty"`
	// Tenant is the tenant that `flotilla login` signs in to.
	Tenant string `json:"tenant,omitempty"`
}

const (
	devNodesFile = "context.json"
	contextsFile = "contexts.json"
)

// SettingsDir returns the directory for the user's settings, which may not exist yet.
func SettingsDir() (string, error) {
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("find the configuration directory: %w", err)
	}
	return filepath.Join(dir, "flotilla"), nil
}

func settingsPath(name string) (string, error) {
	dir, err := SettingsDir()
	return filepath.Join(dir, name), err
}

// readSettings reads a settings file. A missing file or home directory is not an error.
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
		return fmt.Errorf("%s: %w: fix or remove the file", path, err)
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

// lockSettings excludes other writers until unlock is called or the process exits. If the file system does not
// support locks, it continues without one. At worst, a node that starts at the same time is not registered.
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

// UpdateContexts modifies the named contexts under a lock.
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

// A TenantFile holds a tenant's addresses and API key. It is stored as dev.json or tenant-NAME.json.
type TenantFile struct {
	APIURL string `json:"api_url"`
	// APIURLs lists all nodes of a dev cluster.
	APIURLs   []string `json:"api_urls,omitempty"`
	OpsURL    string   `json:"ops_url"`
	EtcdURL   string   `json:"etcd_url"`
	EtcdURLs  []string `json:"etcd_urls,omitempty"`
	SQSURLs   []string `json:"sqs_urls,omitempty"`
	Tenant    string   `json:"tenant"`
	Namespace string   `json:"namespace"`
	APIKey    string   `json:"api_key"`
	// OperatorFile is the path of the initial operator credential, if it is on this machine.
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

// WriteTenantFile writes the file with WriteSecret, because it contains an API key.
func WriteTenantFile(path string, info TenantFile) error { return writeJSON(path, info) }

func writeJSON(path string, value any) error {
	data, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return err
	}
	return WriteSecret(path, append(data, '\n'))
}

// WriteSecret atomically and durably replaces a file that only its owner can read. Concurrent writers are safe.
func WriteSecret(path string, data []byte) error {
	return fsync.WriteShared(path, data, 0o600)
}
