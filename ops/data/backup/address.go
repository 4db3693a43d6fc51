package backup

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"unicode"

	"github.com/flotillakv/flotilla/ops/data/buckets"
)

// An Address identifies a backup location: a local directory or a bucket. The zero value is no location.
type Address struct {
	// dir is empty for a bucket.
	dir string
	// bucket has the form SCHEME://BUCKET/PREFIX.
	bucket url.URL
}

// addressForms lists the accepted forms, for error messages.
const addressForms = "expected a path, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or azblob://CONTAINER/PREFIX"

// ParseAddress parses a path or a bucket URL. Its errors suggest a correction.
func ParseAddress(text string) (Address, error) {
	if strings.TrimSpace(text) == "" {
		return Address{}, errors.New("the backup location is empty: " + addressForms)
	}
	scheme, rest, isURL := strings.Cut(strings.TrimSpace(text), "://")
	if !isURL {
		dir, err := parseDir(text)
		return Address{dir: dir}, err
	}
	switch scheme = strings.ToLower(scheme); scheme {
	case "file":
		if rest = strings.TrimPrefix(rest, "localhost"); !strings.HasPrefix(rest, "/") {
			return Address{}, fmt.Errorf("%s is on another machine: use file:///PATH or a plain path", text)
		}
		dir, err := url.PathUnescape(rest)
		if err != nil {
			return Address{}, fmt.Errorf("invalid address %s: %w", text, err)
		}
		return Address{dir: filepath.Clean(dir)}, nil
	case buckets.SchemeS3, buckets.SchemeGCS, buckets.SchemeAzure:
		return parseBucket(scheme, rest)
	default:
		return Address{}, fmt.Errorf("unsupported backup location %s: %s", text, addressForms)
	}
}

// parseBucket parses the part of a bucket URL after the scheme.
func parseBucket(scheme, rest string) (a Address, err error) {
	u, err := url.Parse(scheme + "://" + rest)
	if wrong, ok := errors.AsType[*url.Error](err); ok {
		return a, fmt.Errorf("invalid address %s: %w", wrong.URL, wrong.Err)
	}
	switch {
	case u.User != nil:
		return a, fmt.Errorf("the address must not contain a password: set credentials in the environment, or in the cloud provider's configuration files")
	case u.Hostname() == "":
		return a, fmt.Errorf("%s has no bucket name: expected %s://BUCKET/PREFIX", u, scheme)
	case u.Port() != "":
		return a, fmt.Errorf("%s starts with a server instead of a bucket: use %s://BUCKET/PREFIX?endpoint=http://%s", u, scheme, u.Host)
	case u.Fragment != "":
		return a, fmt.Errorf("%s contains a #: escape it as %%23", u)
	}
	a.bucket = url.URL{Scheme: scheme, Host: u.Host, Path: strings.TrimSuffix(path.Clean("/"+u.Path), "/"), RawQuery: u.RawQuery}
	return a, nil
}

var (
	windowsPath = regexp.MustCompile(`^([A-Za-z]:[\\/]|\\\\)`)
	halfURL     = regexp.MustCompile(`(?i)^(s3|gs|azblob|file):`)
)

// parseDir parses a directory path.
func parseDir(text string) (string, error) {
	switch {
	case strings.ContainsFunc(text, unicode.IsControl):
		return "", fmt.Errorf("%q contains a control character, such as a Windows line ending: remove it", text)
	case windowsPath.MatchString(text):
		return "", fmt.Errorf("%s is a Windows path: use a path on this machine, or ./%s if that is the directory's name", text, text)
	case halfURL.MatchString(text):
		return "", fmt.Errorf("%s has no // after the colon: %s", text, addressForms)
	case text != "~" && !strings.HasPrefix(text, "~/"):
		if strings.HasPrefix(text, "~") {
			return "", fmt.Errorf("cannot expand the home directory in %s: use the full path, or ./%s if that is the directory's name", text, text)
		}
		return filepath.Clean(text), nil
	}
	home, err := os.UserHomeDir() // the shell does not expand a quoted ~
	if err != nil {
		return "", fmt.Errorf("%s: %w", text, err)
	}
	return filepath.Join(home, text[1:]), nil
}

// String returns the address in a form that ParseAddress accepts.
func (a Address) String() string {
	switch {
	case a.bucket.Host != "":
		return a.bucket.String()
	case strings.HasPrefix(a.dir, "~"), strings.TrimSpace(a.dir) == "", windowsPath.MatchString(a.dir), halfURL.MatchString(a.dir):
		return "./" + a.dir
	default:
		return a.dir
	}
}

// InBucket reports whether the location is in object storage.
func (a Address) InBucket() bool { return a.bucket.Host != "" }

// Folder returns the address of a folder in this location.
func (a Address) Folder(name string) Address {
	if a.bucket.Host == "" {
		return Address{dir: filepath.Join(a.dir, name)}
	}
	a.bucket.Path = strings.TrimSuffix(path.Join("/", a.bucket.Path, name), "/")
	return a
}

// Split returns the parent location and the last path element, which is empty for a root.
func (a Address) Split() (place Address, folder string) {
	if a.bucket.Host == "" {
		dir := a.dir
		if name := filepath.Base(dir); name == "." || name == ".." {
			if whole, err := filepath.Abs(dir); err == nil {
				dir = whole
			}
		}
		if dir == "/" {
			return a, ""
		}
		return Address{dir: filepath.Dir(dir)}, filepath.Base(dir)
	}
	if a.bucket.Path == "" {
		return a, ""
	}
	folder = path.Base(a.bucket.Path)
	a.bucket.Path = strings.TrimSuffix(path.Dir(a.bucket.Path), "/")
	return a, folder
}
