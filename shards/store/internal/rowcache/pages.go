package rowcache

import "sync"

const (
	// poolChunkBytes is fetched from the system at once. It takes no memory before it is used.
	poolChunkBytes = 32 << 20
	// sparePagesMax is how many pages that nobody needs stay in memory for the next ones who do.
	sparePagesMax = 256
)

// pagePool has the memory of slots' pages. Parts share it, so that pages which are used one after the other lie side by
// side: the system can then give memory in large pieces. In small ones it took a tenth of the time of writing new keys.
type pagePool struct {
	mu    sync.Mutex
	rest  []byte // of what was fetched last
	spare [][]byte
	// released are further ones, which take no memory until they are used.
	released [][]byte
	free     []func()
}

// take returns a page's memory; what it holds is not known.
func (s *pagePool) take() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, from := range []*[][]byte{&s.spare, &s.released} {
		if n := len(*from); n > 0 {
			page := (*from)[n-1]
			*from = (*from)[:n-1]
			return page
		}
	}
	if len(s.rest) == 0 {
		memory, free := reserve(poolChunkBytes)
		preferLargePages(memory)
		s.rest, s.free = memory, append(s.free, free)
	}
	page := s.rest[:PageBytes:PageBytes]
	s.rest = s.rest[PageBytes:]
	return page
}

// put gives a page back.
func (s *pagePool) put(page []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.spare) < sparePagesMax {
		s.spare = append(s.spare, page)
		return
	}
	release(page)
	s.released = append(s.released, page)
}

func (s *pagePool) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, free := range s.free {
		free()
	}
	s.rest, s.spare, s.released, s.free = nil, nil, nil, nil
}
