package clients

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// httpCaller calls a server over HTTP/1.1, with one connection for each concurrent call.
type httpCaller struct {
	base, apiKey string
	client       *http.Client
}

func newHTTPCaller(base, apiKey string) httpCaller {
	const connectionsMax = 256
	return httpCaller{base, apiKey, &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: connectionsMax, DisableCompression: true}}}
}

// call returns a successful response. ifMatch is optional.
func (h httpCaller) call(ctx context.Context, method, path, ifMatch string, body []byte) (http.Header, []byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, h.base+path, bytes.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	if h.apiKey != "" {
		request.Header.Set("Authorization", "Bearer "+h.apiKey)
	}
	if ifMatch != "" {
		request.Header.Set("If-Match", ifMatch)
	}
	response, err := h.client.Do(request)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s: %s", method, path, response.Status, content)
	}
	return response.Header, content, err
}

// restTarget uses Flotilla's plain HTTP routes. The embedded target only preloads keys.
type restTarget struct {
	harness.Target
	httpCaller
}

func newRESTTarget(sdk harness.Target, info harness.DevInfo) *restTarget {
	return &restTarget{sdk, newHTTPCaller(info.APIURL, info.APIKey)}
}

// Put implements harness.Target.
func (t *restTarget) Put(ctx context.Context, key string, value []byte) (uint64, error) {
	return t.write(ctx, key, value, "")
}

// Swap implements harness.Target for keys that exist.
func (t *restTarget) Swap(ctx context.Context, key string, value []byte, known uint64) (uint64, error) {
	return t.write(ctx, key, value, `"`+strconv.FormatUint(known, 10)+`"`)
}

func (t *restTarget) write(ctx context.Context, key string, value []byte, ifMatch string) (uint64, error) {
	header, _, err := t.call(ctx, http.MethodPut, "/v1/kv/"+key, ifMatch, value)
	if err != nil {
		return 0, err
	}
	return revisionIn(header)
}

// Get implements harness.Target.
func (t *restTarget) Get(ctx context.Context, key string, serializable bool) (harness.Found, error) {
	header, value, err := t.call(ctx, http.MethodGet, "/v1/kv/"+key+"?serializable="+strconv.FormatBool(serializable), "", nil)
	if err != nil {
		return harness.Found{}, err
	}
	revision, err := revisionIn(header)
	return harness.Found{Revision: revision, Bytes: len(value)}, err
}

func revisionIn(header http.Header) (uint64, error) {
	return strconv.ParseUint(strings.Trim(header.Get("ETag"), `"`), 10, 64)
}

// Range implements harness.Target.
func (t *restTarget) Range(ctx context.Context, start, end string) (keys int, err error) {
	for query := (url.Values{"start": {start}, "end": {end}}); ; {
		var page struct {
			Keys []struct {
				Value []byte `json:"value_base64"`
			} `json:"keys"`
			More   bool   `json:"more"`
			Cursor string `json:"cursor"`
		}
		_, content, err := t.call(ctx, http.MethodGet, "/v1/kv?"+query.Encode(), "", nil)
		if err == nil {
			err = json.Unmarshal(content, &page)
		}
		if keys += len(page.Keys); err != nil || !page.More {
			return keys, err
		}
		query = url.Values{"cursor": {page.Cursor}}
	}
}

// HoldLease implements harness.Target. Over HTTP, each lock has its own lease.
func (t *restTarget) HoldLease(context.Context) (harness.HeldLease, error) {
	return &restLock{httpCaller: t.httpCaller}, nil
}

// Close implements harness.Target.
func (t *restTarget) Close() error {
	t.client.CloseIdleConnections()
	return t.Target.Close()
}

// restLock implements harness.HeldLease.
type restLock struct {
	httpCaller
	path string // of the lock that is held
}

func (l *restLock) Lock(ctx context.Context, name string) (token uint64, err error) {
	header, _, err := l.call(ctx, http.MethodPost, "/v1/locks/"+name, "", nil)
	if err != nil {
		return 0, err
	}
	l.path = "/v1/locks/" + name + "/" + header.Get("Flotilla-Token")
	return strconv.ParseUint(header.Get("Flotilla-Token"), 10, 64)
}

func (l *restLock) Unlock(ctx context.Context) error {
	_, _, err := l.call(ctx, http.MethodDelete, l.path, "", nil)
	return err
}

func (*restLock) Close(context.Context) error { return nil }
