package target

import (
	"cmp"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/flotillakv/flotilla/ops/data/datadir"
)

const (
	// DevFile is the name of the TenantFile in a dev node's data directory.
	DevFile = "dev.json"
	// DataDirDefault is the default data directory of a node.
	DataDirDefault = "flotilla-data"
)

// devNodes is the content of context.json, which lists this user's dev nodes and contains no secrets. Named contexts
// are stored separately, because older versions overwrite this file and would drop them.
type devNodes struct {
	// Newest is the dev.json of the most recently started node. Older versions use only this field.
	Newest string `json:"dev_file"`
	// Nodes lists recently started nodes, newest first.
	Nodes []devNode `json:"dev_nodes,omitempty"`
}

// all returns the nodes, including one that an older version has started since.
func (d *devNodes) all() []devNode {
	if d.Newest == "" || slices.ContainsFunc(d.Nodes, func(n devNode) bool { return n.File == d.Newest }) {
		return slices.Clone(d.Nodes)
	}
	return append([]devNode{{File: d.Newest}}, d.Nodes...)
}

type devNode struct {
	File string `json:"dev_file"`
	// Directory is the node's working directory.
	Directory string `json:"directory"`
}

// devNodesMax limits the list. It exceeds the number of nodes that a typical test suite leaves behind.
const devNodesMax = 200

// SaveDevNode registers a dev node so that commands can find it. It does nothing if the user has no home directory,
// in which case commands need explicit flags.
func SaveDevNode(devFile string) error {
	if _, err := settingsPath(devNodesFile); err != nil {
		return nil // see above
	}
	absolute, err := filepath.Abs(devFile)
	if err != nil {
		return err
	}
	unlock, err := lockSettings()
	if err != nil {
		return err
	}
	defer unlock()
	known := &devNodes{}
	if err := readSettings(devNodesFile, known); err != nil {
		known = &devNodes{} // replace a damaged file
	}
	directory, _ := os.Getwd()
	others := slices.DeleteFunc(known.all(), func(n devNode) bool {
		_, err := os.Stat(n.File)
		return n.File == absolute || errors.Is(err, fs.ErrNotExist)
	})
	nodes := append([]devNode{{File: absolute, Directory: directory}}, others...)
	return writeSettings(devNodesFile, devNodes{Newest: absolute, Nodes: nodes[:min(len(nodes), devNodesMax)]})
}

// findDevNode prefers the node that was started in the working directory or its nearest parent, and then the most
// recently started node. It prefers a running node among equals. It replaces a directory's stopped node with another project's
// node only if byURL is set, because the caller then needs only the credentials for a URL that the user has chosen.
func findDevNode(known []devNode, byURL bool) (Target, error) {
	here, _ := os.Getwd()
	nodes := append(devNodesAbove(here), known...)
	slices.SortStableFunc(nodes, func(a, b devNode) int {
		return cmp.Compare(levelsAbove(here, a.Directory), levelsAbove(here, b.Directory))
	})
	var meant *Target // the preferred node, running or not
	meantLevel := math.MaxInt
	for _, n := range nodes {
		info, err := ReadTenantFile(n.File)
		if err != nil {
			continue // its directory was removed
		}
		dataDir, level := filepath.Dir(n.File), levelsAbove(here, n.Directory)
		to := Target{TenantFile: info, Name: "the dev node in " + dataDir, near: level != math.MaxInt, dataDir: dataDir}
		if meant == nil {
			meant, meantLevel = &to, level
		}
		if level > meantLevel && !byURL {
			break
		}
		if DevNodeRuns(dataDir) {
			return to, nil
		}
	}
	if meant == nil {
		return Target{}, ErrNone
	}
	meant.Stale = !meant.near
	return *meant, nil
}

// levelsAbove returns the distance from below up to above, or math.MaxInt if above is not an ancestor.
func levelsAbove(below, above string) int {
	way, err := filepath.Rel(above, below)
	switch {
	case err != nil || above == "" || way == ".." || strings.HasPrefix(way, ".."+string(filepath.Separator)):
		return math.MaxInt
	case way == ".":
		return 0
	default:
		return 1 + strings.Count(way, string(filepath.Separator))
	}
}

// devNodesAbove looks for default data directories in here and its parents. These nodes can be missing from
// context.json, because older versions overwrite it.
func devNodesAbove(here string) (nodes []devNode) {
	if here == "" {
		return nil
	}
	for directory := here; ; directory = filepath.Dir(directory) {
		if file := filepath.Join(directory, DataDirDefault, DevFile); IsPrivateFile(file) {
			nodes = append(nodes, devNode{File: file, Directory: directory})
		}
		if directory == filepath.Dir(directory) {
			return nodes
		}
	}
}

// IsPrivateFile reports whether only the current user can access a file, as is the case for files that dev nodes
// write. A file from another user or from a checkout could redirect keys and data to any server.
func IsPrivateFile(file string) bool {
	info, err := os.Stat(file)
	if err != nil || !info.Mode().IsRegular() || info.Mode().Perm()&0o077 != 0 {
		return false
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(owner.Uid) == os.Geteuid()
}

// DevNodeRuns checks the data directory's lock. The port is no indication, because another node may have taken it.
func DevNodeRuns(dataDir string) bool { return !devNodeSince(dataDir).IsZero() }

// devNodeSince returns when the dev node started, or the zero time if it is stopped. A dev cluster's first node is in
// n1.
func devNodeSince(dataDir string) time.Time {
	if since := datadir.HeldSince(dataDir); !since.IsZero() {
		return since
	}
	return datadir.HeldSince(filepath.Join(dataDir, "n1"))
}
