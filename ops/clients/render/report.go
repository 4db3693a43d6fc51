package render

import (
	"fmt"
	"sync"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A documentUse reports to the server how the files that read a document have handled its versions. It is safe for concurrent use.
type documentUse struct {
	name     string
	reporter flotilla.ConfigReporter

	mu    sync.Mutex
	files map[*file]fileUse
}

// A fileUse is the version that a file was last written and reloaded with, and a later version that has failed, if any.
type fileUse struct {
	version, rejected uint64
	problem           string
}

// reportUse reports the outcome of an attempt to update the file. problem is empty if it succeeded. It must not quote data or the
// output of commands, because everybody who may read one of the documents can see it.
func (f *file) reportUse(problem string) {
	read := map[*documentUse]bool{}
	for _, d := range f.documents {
		read[d.use] = true
		d.use.update(func(files map[*file]fileUse) {
			if last := files[f].version; problem == "" || d.version == last { // a version that has worked is not the cause
				files[f] = fileUse{version: d.version}
			} else {
				files[f] = fileUse{version: last, rejected: d.version, problem: problem}
			}
		})
	}
	for use := range f.uses {
		if !read[use] {
			use.update(func(files map[*file]fileUse) { delete(files, f) })
		}
	}
	f.uses = read
}

// update changes the files' outcomes. It confirms the oldest version that a file has, and reports the newest rejection.
func (u *documentUse) update(change func(map[*file]fileUse)) {
	u.mu.Lock()
	defer u.mu.Unlock()
	change(u.files)
	var all fileUse
	first := true
	for _, one := range u.files {
		if first || one.version < all.version {
			all.version, first = one.version, false
		}
		if one.rejected > all.rejected {
			all.rejected, all.problem = one.rejected, one.problem
		}
	}
	if first {
		return
	}
	u.reporter.Confirm(u.name, all.version)
	if all.rejected != 0 {
		u.reporter.Reject(u.name, all.rejected, fmt.Errorf("%s: see the log of `flotilla template`", all.problem))
	}
}
