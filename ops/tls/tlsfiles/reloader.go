package tlsfiles

import (
	"crypto/tls"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"
)

// checkInterval is the minimum time between checks of the files.
const checkInterval = 2 * time.Second

// A reloader holds a certificate, and reloads it when its files change. It checks during handshakes, and runs
// nothing in the background.
type reloader struct {
	files Files
	now   func() time.Time
	log   *slog.Logger

	mu      sync.Mutex
	checks  []func(*tls.Certificate, time.Time) error
	current *tls.Certificate // passed all checks when it was loaded
	checked time.Time
	// loaded is the stamp of current. If failed is set, rejected is the stamp of the last failed load, and logged
	// records whether that failure was logged.
	loaded, rejected stamp
	failed, logged   bool
}

// stamp holds the file metadata that is used to detect changes.
type stamp struct{ cert, key fs.FileInfo } // nil for a missing file

func (s stamp) same(other stamp) bool {
	return sameFile(s.cert, other.cert) && sameFile(s.key, other.key)
}

func sameFile(a, b fs.FileInfo) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}

func newReloader(files Files, env Env) (*reloader, error) {
	r := &reloader{files: files, now: env.Now, log: env.Log, checked: env.Now()}
	// Stat before reading, so that a change in between is detected later.
	r.loaded = r.stamp()
	pair, err := readPair(files, env.Now())
	if err != nil {
		return nil, err
	}
	r.current = pair
	return r, nil
}

// addCheck adds a check that the current certificate and all later certificates must pass.
func (r *reloader) addCheck(check func(*tls.Certificate, time.Time) error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := check(r.current, r.now()); err != nil {
		return err
	}
	r.checks = append(r.checks, check)
	return nil
}

func (r *reloader) forServer(*tls.ClientHelloInfo) (*tls.Certificate, error) { return r.get(), nil }

func (r *reloader) forClient(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	return r.get(), nil
}

// get returns the current certificate.
func (r *reloader) get() *tls.Certificate {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := r.now(); now.Sub(r.checked) >= checkInterval {
		r.checked = now
		r.reload(now)
	}
	return r.current
}

// reload loads the files if they have changed and are valid.
func (r *reloader) reload(now time.Time) {
	seen := r.stamp()
	if seen.same(r.loaded) || r.logged && seen.same(r.rejected) {
		return
	}
	pair, err := r.read(now)
	if err == nil {
		r.current, r.loaded = pair, seen
		r.log.Info("certificate replaced", "path", r.files.Cert.Value, "not_after", pair.Leaf.NotAfter)
		return
	}
	// The two files are not replaced atomically, so log only a failure that persists.
	if r.failed && seen.same(r.rejected) {
		r.logged = true
		r.log.Warn("cannot reload the certificate: keeping the old one", "err", err, "not_after", r.current.Leaf.NotAfter)
		return
	}
	r.rejected, r.failed, r.logged = seen, true, false
}

func (r *reloader) read(now time.Time) (*tls.Certificate, error) {
	pair, err := readPair(r.files, now)
	if err != nil {
		return nil, err
	}
	var errs []error
	for _, check := range r.checks {
		errs = append(errs, check(pair, now))
	}
	return pair, errors.Join(errs...)
}

func (r *reloader) stamp() stamp {
	return stamp{cert: stat(r.files.Cert.Value), key: stat(r.files.Key.Value)}
}

func stat(path string) fs.FileInfo {
	info, err := os.Stat(path)
	if err != nil {
		return nil // readPair reports the error
	}
	return info
}
