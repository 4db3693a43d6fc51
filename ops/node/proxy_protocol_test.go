package node

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestProxyProtocolPorts(t *testing.T) {
	selected := func(c Config) (names []string) {
		for _, l := range c.listeners() {
			if c.loadBalancers(l) != nil {
				names = append(names, l.name)
			}
		}
		return names
	}
	from := []string{"192.0.2.1"}
	require.Empty(t, selected(Config{}))
	require.Equal(t, []string{"api", "etcd", "sqs"}, selected(Config{ProxyProtocolFrom: from}))
	require.Equal(t, []string{"ops"}, selected(Config{ProxyProtocolFrom: from, ProxyProtocolPorts: []string{"ops"}}))
}
