// Package firstgc postpones the first garbage collection of the process.
//
// Go first collects at a heap of 4 MB. The libraries of the server allocate more than that while they are initialized, so even
// the shortest command would pay for a collection. This package imports only the standard library, so it is initialized early.
package firstgc

import (
	"os"
	"runtime"
	"runtime/debug"
	"sync"
)

// percent moves the first collection to a heap of 16 MB.
const percent = 400

// Restore restores the default pace of the collector, which also happens after the first collection. Call it before you set
// another pace.
var Restore = postpone() //nolint:gochecknoglobals // it must take effect while other packages are initialized

func postpone() (restore func()) {
	if _, chosen := os.LookupEnv("GOGC"); chosen {
		return func() {}
	}
	before := debug.SetGCPercent(percent)
	restore = sync.OnceFunc(func() { debug.SetGCPercent(before) })
	runtime.AddCleanup(new(*byte), func(restore func()) { restore() }, restore) // the first collection frees the object
	return restore
}
