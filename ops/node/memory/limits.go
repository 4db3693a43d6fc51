// Package memory detects the process's memory limit, and the CPU limit of its container.
package memory

import (
	"bufio"
	"bytes"
	"io/fs"
	"iter"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Limits are the memory limits of a process, in bytes. 0 means that there is none, or that it cannot be read.
type Limits struct {
	// Machine is the memory of the machine.
	Machine uint64
	// Container is the tightest limit of the process's cgroup and of those above it.
	Container uint64
}

// Find returns the limits of this process.
func Find() Limits {
	l := read(os.DirFS("/"))
	if l.Machine == 0 {
		l.Machine = machineBytes()
	}
	return l
}

// Least returns the tightest of the limits; 0 if there is none.
func (l Limits) Least() uint64 { return tightest(l.Machine, l.Container) }

// Contained reports whether a container has less than the machine.
func (l Limits) Contained() bool { return l.Container > 0 && l.Container == l.Least() }

// none is above what any machine has: the first version of cgroups says so for no limit.
const none = 1 << 62

// tightest returns the smallest of the limits; 0 if there is none.
func tightest(limits ...uint64) uint64 {
	least := uint64(0)
	for _, limit := range limits {
		if limit > 0 && limit < none && (least == 0 || limit < least) {
			least = limit
		}
	}
	return least
}

// read returns what Linux says in /proc and /sys/fs/cgroup below root.
func read(root fs.FS) Limits {
	var l Limits
	info, _ := fs.ReadFile(root, "proc/meminfo") // one that is missing says nothing
	l.Machine = field(info, "MemTotal:") << 10
	for dir, firstVersion := range groups(root, "memory") {
		limitOf := limitOfGroup
		if firstVersion {
			limitOf = limitOfFirstVersion
		}
		l.Container = tightest(l.Container, limitOf(root, dir))
	}
	return l
}

// groups returns the directories of the cgroups whose limits for a controller apply to the process, and whether each is of the
// first version.
func groups(root fs.FS, controller string) iter.Seq2[string, bool] {
	return func(yield func(string, bool) bool) {
		text, _ := fs.ReadFile(root, "proc/self/cgroup")
		for line := range strings.Lines(string(text)) { // number:controllers:path
			parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
			if len(parts) < 3 {
				continue
			}
			mount, firstVersion := "sys/fs/cgroup", slices.Contains(strings.Split(parts[1], ","), controller)
			if firstVersion {
				mount = path.Join(mount, controller)
			} else if parts[1] != "" {
				continue
			}
			// The limits of its ancestors apply too. In a container, the path may be the host's, while the mount is the container's.
			for at := path.Join("/", parts[2]); ; at = path.Dir(at) {
				if !yield(path.Join(mount, at), firstVersion) {
					return
				}
				if at == "/" {
					break
				}
			}
		}
	}
}

// limitOfGroup returns the limit of a cgroup. Above memory.high the kernel slows the process down, and above
// memory.max it kills it.
func limitOfGroup(root fs.FS, dir string) uint64 {
	return tightest(number(root, path.Join(dir, "memory.max")), number(root, path.Join(dir, "memory.high")))
}

// limitOfFirstVersion returns the limit of a cgroup of the first version. Its statistics have that of the
// groups above it, too, which a container does not see.
func limitOfFirstVersion(root fs.FS, dir string) uint64 {
	stat, _ := fs.ReadFile(root, path.Join(dir, "memory.stat"))
	return tightest(number(root, path.Join(dir, "memory.limit_in_bytes")), field(stat, "hierarchical_memory_limit"))
}

// number reads a file that has a number; 0 if it has none, such as "max".
func number(root fs.FS, name string) uint64 {
	text, _ := fs.ReadFile(root, name)
	n, err := strconv.ParseUint(string(bytes.TrimSpace(text)), 10, 64)
	if err != nil {
		return 0
	}
	return n
}

// field returns the number after a name at the start of a line; 0 if there is none.
func field(text []byte, name string) uint64 {
	for lines := bufio.NewScanner(bytes.NewReader(text)); lines.Scan(); {
		if words := strings.Fields(lines.Text()); len(words) > 1 && words[0] == name {
			n, err := strconv.ParseUint(words[1], 10, 64)
			if err != nil {
				return 0
			}
			return n
		}
	}
	return 0
}
