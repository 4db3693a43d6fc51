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

	"github.com/flotillakv/flotilla/ops/datadir"
)

const (
	// DevFile is the name of the TenantFile in a dev node's data directory.
	DevFile = "dev.json"
	// DataDirDefault is the default data directory of a node.
	DataDirDefault = "flotilla-data"
)

// The dev nodes that started on this account are in context.json, by which commands find them; it holds no
// secret itself. Named contexts are in a file of their own: earlier versions write the first one anew, and
// know no others.

// devNodes is context.json.
type devNodes struct {
	// Newest is the dev.json of the node that started last: all that earlier versions write and know.
	Newest string `json:"dev_file"`
	// Nodes are those that started last, the newest first.
	Nodes []devNode `json:"dev_nodes,omitempty"`
}

// all are the nodes, also one that an earlier version has started since.
func (d *devNodes) all() []devNode {
	if d.Newest == "" || slices.ContainsFunc(d.Nodes, func(n devNode) bool { return n.File == d.Newest }) {
		return slices.Clone(d.Nodes)
	}
	return append([]devNode{{File: d.Newest}}, d.Nodes...)
}

type devNode struct {
	File string `json:"dev_file"`
	// Directory is where it was started.
	Directory string `json:"directory"`
}

// devNodesMax is how many are remembered: more than a run of a project's tests starts and leaves behind.
const devNodesMax = 200

// SaveDevNode has commands find a dev node. An account without a home directory has no such file; commands then
// need their flags.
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
		known = &devNodes{} // it is written anew, as it always was
	}
	directory, _ := os.Getwd()
	others := slices.DeleteFunc(known.all(), func(n devNode) bool {
		_, err := os.Stat(n.File)
		return n.File == absolute || errors.Is(err, fs.ErrNotExist)
	})
	nodes := append([]devNode{{File: absolute, Directory: directory}}, others...)
	return writeSettings(devNodesFile, devNodes{Newest: absolute, Nodes: nodes[:min(len(nodes), devNodesMax)]})
}

// findDevNode returns the one that was started in this directory, or the nearest one above it, or else the one that
// started last. One that does not run gives way to one that does, which then says so.
func findDevNode(known []devNode) (Target, error) {
	here, _ := os.Getwd()
	nodes := append(devNodesAbove(here), known...)
	slices.SortStableFunc(nodes, func(a, b devNode) int {
		return cmp.Compare(levelsAbove(here, a.Directory), levelsAbove(here, b.Directory))
	})
	var meant *Target // the first one, whether it runs or not
	var meantDir string
	meantLevel := math.MaxInt
	for _, n := range nodes {
		info, err := ReadTenantFile(n.File)
		if err != nil {
			continue // its directory is gone
		}
		dataDir, level := filepath.Dir(n.File), levelsAbove(here, n.Directory)
		to := Target{TenantFile: info, Name: "the dev node of " + dataDir, near: level != math.MaxInt, dataDir: dataDir}
		if meant == nil {
			meant, meantDir, meantLevel = &to, dataDir, level
		}
		if DevNodeRuns(dataDir) {
			if level > meantLevel {
				to.near, to.stopped = false, meantDir
			}
			return to, nil
		}
	}
	if meant == nil {
		return Target{}, ErrNone
	}
	meant.Stale = !meant.near
	return *meant, nil
}

// levelsAbove is how far a directory is above another one; the greatest number if it is not.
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

// devNodesAbove are those with the usual data directory in this directory and above it. They are found also where the
// list does not have them: earlier versions write it anew.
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

// IsPrivateFile reports whether a file is this account's alone, as dev nodes write theirs. One that somebody else has put
// there, or that came with a checkout, could have keys and data sent anywhere.
func IsPrivateFile(file string) bool {
	info, err := os.Stat(file)
	if err != nil || !info.Mode().IsRegular() || info.Mode().Perm()&0o077 != 0 {
		return false
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(owner.Uid) == os.Geteuid()
}

// DevNodeRuns tells by the lock, which ends with the process: another node may have its port by now.
func DevNodeRuns(dataDir string) bool { return !devNodeSince(dataDir).IsZero() }

// devNodeSince is since when one runs; the zero time if none does. Of several nodes the first one has a directory below.
func devNodeSince(dataDir string) time.Time {
	if since := datadir.HeldSince(dataDir); !since.IsZero() {
		return since
	}
	return datadir.HeldSince(filepath.Join(dataDir, "n1"))
}
