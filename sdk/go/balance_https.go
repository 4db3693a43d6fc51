package flotilla

import (
	"crypto/tls"
	"net/http"
	"slices"
	"sync"
)

// secureTransports holds one transport per service, which verifies certificates against the service name
// instead of the instance's address.
type secureTransports struct {
	base *http.Transport

	mu       sync.Mutex
	services map[string]*http.Transport
}

// to returns the transport for a service. Beyond servicesMax, it evicts an arbitrary transport.
func (s *secureTransports) to(service string) *http.Transport {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.services[service]; known != nil {
		return known
	}
	if len(s.services) >= servicesMax {
		for name, other := range s.services {
			other.CloseIdleConnections()
			delete(s.services, name)
			break
		}
	}
	own := s.base.Clone()
	if own.TLSClientConfig == nil {
		own.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	if own.TLSClientConfig.ServerName == "" {
		own.TLSClientConfig.ServerName = service
	}
	if slices.Contains(own.TLSClientConfig.NextProtos, "h2") {
		own.ForceAttemptHTTP2 = true // the cloned TLS config advertises HTTP/2
	}
	if s.services == nil {
		s.services = make(map[string]*http.Transport)
	}
	s.services[service] = own
	return own
}

// close closes idle connections. Active connections are closed when they become idle.
func (s *secureTransports) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, own := range s.services {
		own.CloseIdleConnections()
	}
	s.services = nil
}
