package webhook

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	// TimeoutDefault is the default time limit of a request.
	TimeoutDefault = 30 * time.Second
	// jitterMax limits the random time that is added to it.
	jitterMax = 3 * time.Second

	// The body of a failure is read only for its start, and so that the connection can be reused.
	bodyTimeout  = time.Second
	bodyBytesMax = 16 << 10
	// streamBytesMax limits the body of a 2xx response, which is read to its end and discarded.
	streamBytesMax = 64 << 20
)

// TargetConfig describes a receiver.
type TargetConfig struct {
	URL string
	// Headers and SecretHeaders are sent with each request. Secret values are masked if a response echoes them.
	Headers, SecretHeaders map[string]string
	// Secrets each add a signature. At least one is required.
	Secrets []string
	// Timeout limits a request, including connecting. Zero means TimeoutDefault.
	Timeout time.Duration
}

// Target sends requests to one receiver. It is immutable and holds no resources.
type Target struct {
	transport *http.Transport
	url       *url.URL
	header    http.Header
	keys      [][]byte
	masked    []string
	timeout   time.Duration
}

// Target validates cfg and prepares it for deliveries.
func (c *Client) Target(cfg TargetConfig) (*Target, error) {
	u, err := c.policy.parseURL(cfg.URL)
	if err != nil {
		return nil, err
	}
	if err := CheckHeaders(cfg.Headers, cfg.SecretHeaders); err != nil {
		return nil, err
	}
	if len(cfg.Secrets) == 0 {
		return nil, errors.New("a signing secret is required")
	}
	t := &Target{
		transport: c.secure, url: u, timeout: cmp.Or(cfg.Timeout, TimeoutDefault), masked: secretTexts(cfg),
		header: http.Header{"Content-Type": {"application/json"}, "User-Agent": {userAgent}},
	}
	if u.Scheme == "http" {
		t.transport = c.plain
	}
	for _, headers := range []map[string]string{cfg.Headers, cfg.SecretHeaders} {
		for name, value := range headers {
			t.header.Set(name, value)
		}
	}
	for _, secret := range cfg.Secrets {
		key, err := parseSecret(secret)
		if err != nil {
			return nil, err
		}
		t.keys = append(t.keys, key)
	}
	return t, nil
}

// Deliver makes one attempt, and does not follow redirects. Pass the same id for every attempt of a message.
func (t *Target) Deliver(ctx context.Context, id string, envelope *Envelope) Result {
	start := time.Now()
	body, err := envelope.encode()
	if err != nil {
		return Result{Outcome: Rejected, Reason: "cannot encode the message: " + err.Error()}
	}
	result := t.send(ctx, t.request(id, start, body))
	result.Duration = time.Since(start)
	return result
}

func (t *Target) request(id string, now time.Time, body []byte) *http.Request {
	timestamp := strconv.FormatInt(now.Unix(), 10)
	header := maps.Clone(t.header)
	header["Webhook-Id"] = []string{id}
	header["Webhook-Timestamp"] = []string{timestamp}
	header["Webhook-Signature"] = []string{sign(t.keys, id, timestamp, body)}
	return &http.Request{
		Method: http.MethodPost, URL: t.url, Header: header, ContentLength: int64(len(body)), Body: io.NopCloser(bytes.NewReader(body)),
		// This lets net/http switch connections if an idle one fails before anything was written.
		GetBody: func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil },
	}
}

func (t *Target) send(ctx context.Context, request *http.Request) Result {
	// Without jitter, thousands of requests that hang together would be closed and retried in one burst.
	jitter := rand.N(min(t.timeout/10, jitterMax) + 1) //nolint:gosec // it only spreads load
	limited, cancel := context.WithTimeout(ctx, t.timeout+jitter)
	defer cancel()
	d := &dials{ctx: limited, cancel: cancel}
	defer d.end()
	limited = context.WithValue(limited, dialsKey{}, d)
	var connected atomic.Bool
	response, err := t.transport.RoundTrip(request.WithContext(httptrace.WithClientTrace(limited, &httptrace.ClientTrace{
		GetConn: func(string) { connected.Store(false) },
		GotConn: func(httptrace.GotConnInfo) { connected.Store(true) },
	})))
	switch {
	case err == nil:
	case connected.Load():
		return t.interrupted(ctx, limited, "no response: "+describe(err, "invalid HTTP, or headers that are too large"))
	case ctx.Err() != nil:
		return Result{Outcome: Canceled, Reason: "the request was canceled"}
	default:
		return Result{Outcome: Unreachable, Reason: "cannot connect: " + describe(cmp.Or(limited.Err(), err), "the connection or its TLS handshake failed")}
	}
	defer response.Body.Close()
	result := classify(response.StatusCode, response.Header, time.Now())
	// After a 101 response the body is the raw connection, which no context can interrupt.
	if response.ContentLength == 0 || response.StatusCode == http.StatusSwitchingProtocols {
		return result
	}
	if err := result.readJobResult(response); err != nil {
		return t.interrupted(ctx, limited, "incomplete response: "+describe(err, "invalid HTTP"))
	}
	if result.Outcome == Acked || result.Outcome == Deferred {
		// A receiver that streams sends its status before it does the work, and stops if the connection is closed.
		switch n, err := io.Copy(io.Discard, io.LimitReader(response.Body, streamBytesMax+1)); {
		case result.Outcome == Deferred: // the receiver reports the result through the API
		case err != nil:
			return t.interrupted(ctx, limited, "incomplete response: "+describe(err, "invalid HTTP"))
		case n > streamBytesMax:
			result.Outcome, result.Reason = Failed, "the response is larger than 64 MiB"
		}
		return result
	}
	defer time.AfterFunc(bodyTimeout, cancel).Stop()
	body, _ := io.ReadAll(io.LimitReader(response.Body, bodyBytesMax)) // a partial body is enough
	if result.Reason != "" && len(body) > 0 {
		result.Reason += ": " + excerpt(body, t.masked)
	}
	return result
}

// interrupted describes a request that was sent, but got no complete response. limited is ctx with the timeout.
func (t *Target) interrupted(ctx, limited context.Context, reason string) Result {
	if ctx.Err() != nil {
		deadline, _ := limited.Deadline()
		return Result{Outcome: Canceled, Reason: "the request was canceled", Remaining: max(time.Until(deadline), 0)}
	}
	if limited.Err() != nil {
		reason = "timed out after " + t.timeout.String()
	}
	return Result{Outcome: NoResponse, Reason: reason}
}
