package dns

import (
	"context"
	"errors"
	"net"
)

// portAttemptsMax limits how many ports listenOnBoth tries when any port will do.
const portAttemptsMax = 100

// listenOnBoth listens on the same port for TCP and UDP. If the address leaves the port to the system, the system picks one that
// is free for TCP. That port may be in use for UDP, and then listenOnBoth tries another.
func listenOnBoth(ctx context.Context, address string) (net.Listener, net.PacketConn, error) {
	_, port, err := net.SplitHostPort(address)
	anyPort := err == nil && (port == "" || port == "0")
	var config net.ListenConfig
	for attempt := 1; ; attempt++ {
		listener, err := config.Listen(ctx, "tcp", address)
		if err != nil {
			return nil, nil, err //nolint:wrapcheck // the error names the network and the address
		}
		packets, err := config.ListenPacket(ctx, "udp", listener.Addr().String())
		if err == nil {
			return listener, packets, nil
		}
		if err = errors.Join(err, listener.Close()); !anyPort || attempt == portAttemptsMax {
			return nil, nil, err
		}
	}
}
