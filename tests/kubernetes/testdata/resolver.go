package main

import (
	"context"
	"net"
	"os"
)

// The tests build the program with this file, in place of a pod's /etc/resolv.conf.
func init() {
	net.DefaultResolver.PreferGo = true
	net.DefaultResolver.Dial = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", os.Getenv("TEST_NAME_SERVER"))
	}
}
