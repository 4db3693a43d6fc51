package flotilla

import (
	"sync/atomic"
	"time"
)

// disconnectEvery is the delay before an unused endpoint is disconnected, and between further attempts while it still has calls.
const disconnectEvery = 500 * time.Millisecond

// A disconnector closes the streams and connections that hedging, failover and spreading leave on endpoints to which nothing is routed.
// They would count toward connections_max there, and their pings would add to the load of a cluster that is already slow.
type disconnector struct {
	client  *Client
	planned atomic.Bool
}

// plan schedules an attempt. It does nothing on a nil disconnector.
func (d *disconnector) plan() {
	if d != nil && !d.planned.Swap(true) {
		time.AfterFunc(disconnectEvery, d.run)
	}
}

func (d *disconnector) run() {
	c := d.client
	d.planned.Store(false)
	select {
	case <-c.closed:
		return
	default:
	}
	own, _ := c.cfg.HTTPClient.(*httpClient)
	known := c.endpoints.known.Load()
	for index, address := range c.endpoints.urls {
		if known.goesTo(index) {
			continue
		}
		c.pipelines[index].closeIfIdle()
		c.waits.closeIfIdle(index)
		if own != nil && own.disconnect(address) {
			d.plan()
		}
	}
}
