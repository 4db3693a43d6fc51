package gateway_test

import (
	"context"
	"net"
	"net/http"

	"github.com/flotillakv/flotilla/internal/fakeclock"
	"github.com/flotillakv/flotilla/internal/memnet"
)

// memoryHost has the sockets of a test on the fake clock, which runs in its own process.
var memoryHost = new(memnet.Network).Host(0) //nolint:gochecknoglobals // it replaces the process's network

// listenLocal opens a free port, in memory if the test runs on the fake clock.
func listenLocal(ctx context.Context) (net.Listener, error) {
	if fakeclock.Active() {
		return memoryHost.Listen(ctx, "127.0.0.1:0")
	}
	return new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
}

// dialLocal connects to a port that listenLocal opened.
func dialLocal(ctx context.Context, network, address string) (net.Conn, error) {
	if fakeclock.Active() {
		return memoryHost.Dial(ctx, new(net.Dialer), address)
	}
	return new(net.Dialer).DialContext(ctx, network, address)
}

// http1 returns an HTTP/1.1 client for a port that listenLocal opened.
func http1() *http.Client {
	if fakeclock.Active() {
		return &http.Client{Transport: &http.Transport{DialContext: dialLocal}}
	}
	return http.DefaultClient
}
