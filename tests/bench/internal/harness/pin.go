package harness

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// PinClients confines this process, and the clients that it starts, to all of its CPUs but one. It returns the remaining CPU,
// for the servers, in the form that taskset accepts.
func PinClients() (serverCPU string, err error) {
	var allowed unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return "", fmt.Errorf("find the available CPUs: %w", err)
	}
	if allowed.Count() < 2 {
		return "", errors.New("-pin requires at least two CPUs")
	}
	first := 0
	for !allowed.IsSet(first) {
		first++
	}
	allowed.Clear(first)
	runtime.GOMAXPROCS(allowed.Count())

	// Affinity belongs to a thread, and new threads inherit it. The second pass covers threads that started during the first.
	for range 2 {
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return "", err
		}
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name()) // the directory names are numeric thread IDs
			if err := unix.SchedSetaffinity(id, &allowed); err != nil && !errors.Is(err, unix.ESRCH) {
				return "", fmt.Errorf("pin the clients: %w", err)
			}
		}
	}
	return strconv.Itoa(first), nil
}
