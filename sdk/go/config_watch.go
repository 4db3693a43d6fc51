package flotilla

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const (
	// startWaitDefault is the default for WatchConfigOptions.StartWait.
	startWaitDefault = 2 * time.Second
	// earlierMax limits how many earlier versions are searched for a valid value.
	earlierMax = 100
)

// WatchConfigOptions configures Watch.
type WatchConfigOptions[T any] struct {
	ServeOptions
	// Default is used if the document does not exist, or if the server is unavailable at startup and nothing was
	// saved. Without it, Watch fails in the first case and waits in the second.
	Default *T
	// Check validates a new value. If it returns an error, the previous value is kept.
	Check func(T) error
	// SaveIn is an optional file that caches the latest valid version, so that the application can start during an
	// outage. Its directory must exist.
	SaveIn string
	// StartWait is how long to wait for the server before using the saved version or Default. It defaults to 2 s.
	// With neither fallback, Watch waits until the context is done.
	StartWait time.Duration
	// OnChange is called sequentially with each new value. Calling Close from OnChange or OnError deadlocks,
	// unless you use another goroutine.
	OnChange func(T)
	// OnError, if set, is called when a version is invalid or cannot be saved.
	OnError func(error)
}

// Watch tracks the latest valid value of a configuration document until you call Close.
//
//	limits, err := flotilla.Watch(ctx, ns.Configs, "limits", &flotilla.WatchConfigOptions[Limits]{SaveIn: "limits.saved"})
//	if err != nil {
//		return err
//	}
//	defer limits.Close()
//	if orders > limits.Value().OrdersMax { ... }
//
// JSON, YAML and TOML are decoded like json.Unmarshal. Other types require a string or []byte. The previous
// value is kept during outages, and if a version cannot be decoded or fails Check. The version in use and any such error are
// reported to the server. See Configs.Status.
//
// The initial value is the newest valid version. If there is none, or the server is unavailable for StartWait,
// it is the saved version or else Default. Watch fails only if none of these exists, or the name is invalid.
func Watch[T any](ctx context.Context, configs *Configs, name string, opts *WatchConfigOptions[T]) (*Watched[T], error) {
	opts = orZero(opts)
	watching, cancel := context.WithCancel(context.WithoutCancel(ctx)) //nolint:gosec // Close calls it
	w := &Watched[T]{name: name, opts: *opts, cancel: cancel, changed: make(chan struct{}), first: make(chan error, 1)}
	w.opts.Reporter = cmp.Or(opts.Reporter, new(ConfigReporter))
	saved := w.load()
	hasFallback := saved || opts.Default != nil
	w.done.Go(func() { w.run(watching, configs, configs.client.newRetryLoop(hasFallback)) })
	var late <-chan time.Time
	if hasFallback {
		timer := time.NewTimer(cmp.Or(opts.StartWait, startWaitDefault))
		defer timer.Stop()
		late = timer.C
	}
	var err error
	select {
	case err = <-w.first:
	case <-late:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil && (!hasFallback || errors.Is(err, ErrInvalid)) {
		w.Close()
		return nil, fmt.Errorf("watch the configuration document %q: %w", name, err)
	}
	w.start()
	return w, nil
}

// Watched holds the current value of a configuration document. It is safe for concurrent use.
type Watched[T any] struct {
	name   string
	opts   WatchConfigOptions[T]
	cancel context.CancelFunc
	done   sync.WaitGroup
	first  chan error // receives the outcome of the first response

	updating sync.Mutex // serializes updates
	mu       sync.Mutex
	begun    bool // a value has been set
	value    T
	version  uint64
	stale    bool
	err      error
	changed  chan struct{} // closed on the next change
}

// Value returns the latest valid value.
func (w *Watched[T]) Value() T {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.value
}

// Version returns the value's document version, or 0 for the default value.
func (w *Watched[T]) Version() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.version
}

// Stale reports whether the value is a saved or default value that the server has not confirmed.
func (w *Watched[T]) Stale() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.stale
}

// Err returns an error if the newest version is invalid or the watch has failed.
func (w *Watched[T]) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

// Changed returns a channel that is closed on the next change.
func (w *Watched[T]) Changed() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.changed
}

// Close stops watching, and takes up to a second to report that to the server. The last value remains available.
func (w *Watched[T]) Close() {
	w.cancel()
	w.done.Wait()
}

// start applies the default if there is no value yet.
func (w *Watched[T]) start() {
	w.updating.Lock()
	defer w.updating.Unlock()
	if !w.has() {
		w.set(*w.opts.Default, 0, true)
	}
}

// has reports whether there is a value.
func (w *Watched[T]) has() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.begun
}

func (w *Watched[T]) run(ctx context.Context, configs *Configs, loop *retryLoop) {
	report := func(err error) {
		select {
		case w.first <- err:
		default: // only the first outcome matters
		}
	}
	for served, err := range configs.observe(ctx, []string{w.name}, &w.opts.ServeOptions, flotillav1.ConfigForm_CONFIG_FORM_JSON, loop) {
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			err = w.take(served[w.name], false)
			if err != nil && served[w.name] != nil && !w.confirmed() {
				w.goBack(ctx, configs, served[w.name].Version)
			}
			w.reportUse(served[w.name], err)
		}
		w.mu.Lock()
		w.err = err
		w.mu.Unlock()
		if err != nil && w.opts.OnError != nil {
			w.opts.OnError(err)
		}
		if w.confirmed() {
			err = nil // an earlier version is valid
		}
		report(err)
	}
}

// reportUse reports the version in use, and the error of the served version, if any.
func (w *Watched[T]) reportUse(served *ConfigVersion, err error) {
	w.opts.Reporter.Confirm(w.name, w.Version())
	switch {
	case err == nil || served == nil:
	case w.has() || w.opts.Default != nil:
		w.opts.Reporter.Reject(w.name, served.Version, err)
	default: // Watch returns the error
		w.opts.Reporter.Fail(w.name, served.Version, err)
	}
}

// confirmed reports whether the value is a version that the server has.
func (w *Watched[T]) confirmed() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.begun && !w.stale && w.version != 0
}

// goBack applies the newest valid version before from, if there is one.
func (w *Watched[T]) goBack(ctx context.Context, configs *Configs, from uint64) {
	c := configs.client
	_ = c.persist(ctx, time.Minute, c.newRetryLoop(false), func(ctx context.Context) error {
		tries := 0
		for info, err := range configs.History(ctx, w.name) {
			if err != nil {
				return err
			}
			if info.Version >= from || info.Aborted {
				continue
			}
			if tries++; tries > earlierMax {
				return nil
			}
			version, _, err := configs.Get(ctx, w.name, info.Version)
			switch {
			case errors.Is(err, ErrConfigNotFound): // it is no longer retained
			case err != nil:
				return err
			case w.take(version, false) == nil:
				return nil
			}
		}
		return nil
	})
}

// take decodes, validates and applies a version. A nil version means that the document does not exist.
func (w *Watched[T]) take(version *ConfigVersion, stale bool) error {
	w.updating.Lock()
	defer w.updating.Unlock()
	var value T
	var number uint64
	switch {
	case version != nil:
		number = version.Version
		if err := version.Decode(&value); err != nil {
			return fmt.Errorf("version %d of the configuration document %q cannot be read: %w", number, w.name, err)
		}
		if w.opts.Check != nil {
			if err := w.opts.Check(value); err != nil {
				return fmt.Errorf("version %d of the configuration document %q failed validation: %w", number, w.name, err)
			}
		}
	case w.opts.Default == nil:
		return configNotFound(w.name, 0)
	default:
		value = *w.opts.Default
	}
	w.set(value, number, stale)
	if stale || version == nil || w.opts.SaveIn == "" {
		return nil
	}
	if err := w.save(version); err != nil && w.opts.OnError != nil {
		w.opts.OnError(fmt.Errorf("save the configuration document %q: %w", w.name, err))
	}
	return nil
}

// set stores a value. The caller must hold w.updating.
func (w *Watched[T]) set(value T, version uint64, stale bool) {
	w.mu.Lock()
	w.begun, w.value, w.version, w.stale = true, value, version, stale
	close(w.changed)
	w.changed = make(chan struct{})
	w.mu.Unlock()
	if w.opts.OnChange != nil {
		w.opts.OnChange(value)
	}
}

// savedConfig is the JSON format of the SaveIn file.
type savedConfig struct {
	Name        string `json:"name"`
	Version     uint64 `json:"version"`
	ContentType string `json:"content_type"`
	Body        []byte `json:"body"`
	JSON        []byte `json:"json,omitempty"`
}

// save atomically replaces the SaveIn file.
func (w *Watched[T]) save(version *ConfigVersion) error {
	text, err := json.Marshal(savedConfig{version.Name, version.Version, version.ContentType, version.Body, version.json})
	if err != nil {
		return err
	}
	file, err := os.CreateTemp(filepath.Dir(w.opts.SaveIn), filepath.Base(w.opts.SaveIn)+".*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(file.Name()) }() // does nothing after the rename
	_, err = file.Write(text)
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), w.opts.SaveIn)
}

// load applies the saved version, and reports whether there was a valid one.
func (w *Watched[T]) load() bool {
	if w.opts.SaveIn == "" {
		return false
	}
	text, err := os.ReadFile(w.opts.SaveIn)
	if errors.Is(err, fs.ErrNotExist) {
		return false
	}
	var saved savedConfig
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	if err == nil && saved.Name != w.name {
		err = fmt.Errorf("the file belongs to document %q", saved.Name)
	}
	if err == nil {
		err = w.take(&ConfigVersion{Name: saved.Name, Version: saved.Version, ContentType: saved.ContentType, Body: saved.Body, json: saved.JSON}, true)
	}
	if err != nil && w.opts.OnError != nil {
		w.opts.OnError(fmt.Errorf("ignoring %s: %w", w.opts.SaveIn, err))
	}
	return err == nil
}
