package meter

import "time"

type stateKey[T any] struct{}

// StateOf returns the connection's value of type T, which starts as the zero value. Other packages use it for state
// that lives as long as the connection. It returns nil for a nil Connection.
func StateOf[T any](c *Connection) *T {
	if c == nil {
		return nil
	}
	value, ok := c.state.Load(stateKey[T]{})
	if !ok {
		value, _ = c.state.LoadOrStore(stateKey[T]{}, new(T))
	}
	state, _ := value.(*T)
	return state
}

// IdleFor reports whether the connection has had no call in progress for at least d.
func (c *Connection) IdleFor(d time.Duration) bool {
	return c.calls.Load() == 0 && uptime()-time.Duration(c.lastCall.Load()) >= d
}

// Disconnect closes the socket, which fails the calls in progress.
func (c *Connection) Disconnect() {
	if c.socket != nil {
		_ = c.socket.Close()
	}
}

// Closed reports whether the server has closed the connection.
func (c *Connection) Closed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// ReceivedStep is the number of bytes between two calls of the function that was passed to OnReceived.
const ReceivedStep = 32 << 10

// Received returns the number of bytes that were read from the socket.
func (c *Connection) Received() int64 { return c.received.Load() }

// OnReceived sets a function that the socket's reader calls whenever it has received another ReceivedStep bytes.
func (c *Connection) OnReceived(notify func()) { c.onReceived.Store(&notify) }

func (c *Connection) countReceived(bytes int) {
	total := c.received.Add(int64(bytes))
	if notify := c.onReceived.Load(); notify != nil && total%ReceivedStep < int64(bytes) {
		(*notify)()
	}
}
