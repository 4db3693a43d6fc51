// Package openapi serves the OpenAPI 3.1 description of the API.
//
// The generate command builds openapi.json from proto/flotilla/v1 and the table in gateway/protocols/rest. The binary
// embeds a compressed copy, which is base64-encoded because the repository contains only text.
package openapi

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	_ "embed" // for the description
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"
)

//go:generate go run ./generate ../../..

// Path is the description's path on the API port.
const Path = "/openapi.json"

//go:embed openapi.json.gz.base64
var packed string

// Description returns the text of openapi.json.
func Description() ([]byte, error) {
	r, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(packed)))
	if err != nil {
		return nil, fmt.Errorf("unpack the description of the API: %w", err)
	}
	return io.ReadAll(r)
}

// Mount serves the description at Path without authentication. It is decompressed on first use.
func Mount(mux *http.ServeMux) {
	var tag string
	unpack := sync.OnceValues(func() ([]byte, error) {
		text, err := Description()
		sum := sha256.Sum256(text)
		tag = fmt.Sprintf(`"%x"`, sum[:12])
		return text, err
	})
	mux.HandleFunc("GET "+Path, func(w http.ResponseWriter, r *http.Request) {
		text, err := unpack()
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Cache-Control", "no-cache") // an upgrade changes it
		w.Header().Set("ETag", tag)
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(text))
	})
}
