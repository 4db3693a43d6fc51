// Package console serves the web console's static files, on the API port and the operator port.
//
// The console is an ordinary API client, so this package handles no credentials or data. `make generate` builds
// the "page" folder from sdk/ts/console. The result is committed, so that building the binary requires only Go.
package console

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Path is the console's path on both ports.
const Path = "/console/"

// Link returns a console URL that signs in with a token. Browsers never send the URL fragment.
func Link(portURL, token string) string {
	return strings.TrimRight(strings.TrimSpace(portURL), "/") + Path + "#token=" + token
}

// An Audience is whom a port serves.
type Audience string

// The audiences, as the page spells them.
const (
	Tenants   Audience = "tenants"
	Operators Audience = "operators"
)

// policy only lets the page load its own files and call its own port. With no trusted types allowed, the
// browser never turns a string into markup, so user input stays text.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

//go:embed page/index.html page/console.css page/icon.svg page/licenses.txt
var page embed.FS

// The script is embedded in compressed form, to keep the binary small. It is base64-encoded because the repository contains only text.
//
//go:generate sh -c "gzip -9n < page/console.js | base64 > console.js.gz.base64"
//go:embed console.js.gz.base64
var packedScript string

// Mount serves the console at Path. Files are read on first use.
func Mount(mux *http.ServeMux, audience Audience) {
	mux.HandleFunc("GET "+strings.TrimSuffix(Path, "/"), func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", strings.TrimPrefix(Path, "/")) // relative, for a proxy that has the port under a path
		w.WriteHeader(http.StatusFound)
	})
	mux.Handle("GET "+Path+"{$}", serve("text/html; charset=utf-8", func() []byte {
		return bytes.Replace(read("index.html"), []byte(`data-for=""`), []byte(`data-for="`+audience+`"`), 1)
	}))
	for name, kind := range map[string]string{
		"console.js":   "text/javascript; charset=utf-8",
		"console.css":  "text/css; charset=utf-8",
		"icon.svg":     "image/svg+xml",
		"licenses.txt": "text/plain; charset=utf-8",
	} {
		mux.Handle("GET "+Path+name, serve(kind, func() []byte { return read(name) }))
	}
}

// read returns an embedded file. It ignores errors, because the tests check every file.
func read(name string) (data []byte) {
	if name != "console.js" {
		data, _ = page.ReadFile("page/" + name)
	} else if script, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(packedScript))); err == nil {
		data, _ = io.ReadAll(script)
	}
	return data
}

// A file is ready to be sent.
type file struct {
	plain, packed []byte
	hash          string
}

func prepare(plain []byte) file {
	var packed bytes.Buffer
	packer := gzip.NewWriter(&packed)
	_, _ = packer.Write(plain) // in-memory writes succeed
	_ = packer.Close()
	hash := sha256.Sum256(plain)
	return file{plain: plain, packed: packed.Bytes(), hash: fmt.Sprintf("%x", hash[:12])}
}

// serve serves one file. Browsers always revalidate it, so an upgrade shows at the next reload.
func serve(kind string, content func() []byte) http.Handler {
	prepared := sync.OnceValue(func() file { return prepare(content()) })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f, header := prepared(), w.Header()
		body, tag := f.plain, f.hash
		if takesGzip(r.Header.Get("Accept-Encoding")) {
			body, tag = f.packed, tag+"-gzip"
			header.Set("Content-Encoding", "gzip")
		}
		header.Set("Content-Type", kind)
		header.Set("ETag", strconv.Quote(tag))
		header.Set("Cache-Control", "no-cache")
		header.Add("Vary", "Accept-Encoding")
		header.Set("Content-Security-Policy", policy)
		header.Set("Cross-Origin-Opener-Policy", "same-origin")
		header.Set("Referrer-Policy", "no-referrer")
		header.Set("X-Content-Type-Options", "nosniff")
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body))
	})
}

// takesGzip parses an Accept-Encoding header, where a weight of 0 rejects a coding (RFC 9110, 12.5.3).
func takesGzip(accepted string) bool {
	for coding := range strings.SplitSeq(strings.ToLower(strings.ReplaceAll(accepted, " ", "")), ",") {
		if name, weight, weighed := strings.Cut(coding, ";q="); name == "gzip" {
			return !weighed || strings.Trim(weight, "0.") != ""
		}
	}
	return false
}
