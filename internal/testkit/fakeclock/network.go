package fakeclock

import (
	"context"
	"net"
	"net/http"

	"github.com/flotillakv/flotilla/internal/testkit/memnet"
)

// memoryHost has the sockets of a test on the fake clock, which runs in its own process.
var memoryHost = new(memnet.Network).Host(0) //nolint:gochecknoglobals // it replaces the process's network

// Listen opens a free port, in memory if the test runs on the fake clock.
func Listen(ctx context.Context) (net.Listener, error) {
	if Active() {
		return memoryHost.Listen(ctx, "127.0.0.1:0")
	}
	return new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
}

// Dial connects to a port that Listen opened.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return DialWith(ctx, new(net.Dialer), network, address)
}

// DialWith is Dial with a dialer, which can set the source address.
func DialWith(ctx context.Context, dialer *net.Dialer, network, address string) (net.Conn, error) {
	if Active() {
		return memoryHost.Dial(ctx, dialer, address)
	}
	return dialer.DialContext(ctx, network, address)
}

// HTTPClient returns an HTTP/1.1 client for a port that Listen opened.
func HTTPClient() *http.Client {
	if Active() {
		return &http.Client{Transport: &http.Transport{DialContext: Dial}}
	}
	return http.DefaultClient
}
