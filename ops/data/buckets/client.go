package buckets

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"
)

const (
	// openMax is how long looking for the credentials of a store may take.
	openMax = 30 * time.Second
	// idleMax is for how long the program lives without a request.
	idleMax = time.Minute
)

// client is a bucket that the program speaks to.
type client struct {
	bucket    string
	transport *http.Transport
}

// Open opens the bucket of an address without a path, such as s3://ships?region=eu-west-1. It finds out whether the address can be used and
// whether there are credentials, but does not ask the store.
func Open(ctx context.Context, bucket *url.URL) (Objects, error) {
	program, err := Program(ctx)
	if err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := start(program)
		if !errors.Is(err, fs.ErrNotExist) {
			return conn, err
		}
		again, err := Program(ctx) // a node runs for longer than Go's cache keeps a program
		if err != nil {
			return nil, err
		}
		return start(again)
	}
	c := &client{bucket: bucket.String(), transport: &http.Transport{
		DialContext: dial, Protocols: protocols(), MaxConnsPerHost: 1, IdleConnTimeout: idleMax, DisableCompression: true,
	}}
	ctx, cancel := context.WithTimeout(ctx, openMax)
	defer cancel()
	if _, err := c.ask(ctx, verbOpen, url.Values{}, nil, nil); err != nil {
		c.transport.CloseIdleConnections()
		return nil, err
	}
	return c, nil
}

// start starts the program, and returns the connection to it.
func start(program string) (net.Conn, error) {
	syscall.ForkLock.RLock() // no other child may get these files, or the program would not see its caller end
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(pair[0])
		syscall.CloseOnExec(pair[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, err
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "ours"), os.NewFile(uintptr(pair[1]), "theirs")
	defer ours.Close()
	defer theirs.Close()
	cmd := exec.Command(program) //nolint:noctx // it ends with its connection, which outlasts the request that has made it
	// A profile's credential_process may ask on the terminal.
	cmd.Stdin, cmd.Stderr, cmd.ExtraFiles = os.Stdin, os.Stderr, []*os.File{theirs}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go func() { _ = cmd.Wait() }() // requests notice an end that they did not expect
	return net.FileConn(ours)
}

// Write implements Objects.
func (c *client) Write(ctx context.Context, name string, data []byte) error {
	_, err := c.ask(ctx, verbWrite, url.Values{"name": {name}}, data, nil)
	return err
}

// Read implements Objects.
func (c *client) Read(ctx context.Context, name string, take func(bytes int)) ([]byte, error) {
	return c.ask(ctx, verbRead, url.Values{"name": {name}}, nil, take)
}

// Remove implements Objects.
func (c *client) Remove(ctx context.Context, name string) error {
	_, err := c.ask(ctx, verbRemove, url.Values{"name": {name}}, nil, nil)
	return err
}

// List implements Objects.
func (c *client) List(ctx context.Context, prefix string, folders bool, from []byte) (p Page, err error) {
	text, err := c.ask(ctx, verbList, url.Values{"name": {prefix}, "folders": {strconv.FormatBool(folders)}, "from": {string(from)}}, nil, nil)
	if err == nil {
		err = json.Unmarshal(text, &p)
	}
	return p, err
}

// ask sends a request and returns the response body.
func (c *client) ask(ctx context.Context, verb string, query url.Values, data []byte, take func(bytes int)) ([]byte, error) {
	query.Set("bucket", c.bucket)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+ProgramName+verb+"?"+query.Encode(), bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return nil, lost(ctx, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, errors.New(ProgramName + " and flotilla have different versions: install both from the same release")
	}
	if size, err := strconv.Atoi(response.Header.Get(sizeHeader)); err == nil && take != nil {
		take(size)
	}
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, lost(ctx, err)
	}
	if text := response.Trailer.Get(failureTrailer); text != "" {
		return nil, decodeFailure(text)
	}
	return body, nil
}

// lost is the error when the helper binary does not respond. The next request restarts it.
func lost(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return &Failure{Text: fmt.Sprintf("%s did not respond: %v", ProgramName, err), Interrupted: true}
}
