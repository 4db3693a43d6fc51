package procedure

// Gaps lists the numbers that a sequence, such as a document's versions, has skipped after a restore or a rewind. Skipped numbers
// do not count toward the length of a history, so a jump discards nothing. Each gap is stored as its first and its last number.
// The gaps are in ascending order, and are not adjacent.
type Gaps []uint64

// Skip records that the sequence has jumped from its newest number to a higher one, without using the higher one.
func (g Gaps) Skip(newest, to uint64) Gaps {
	switch n := len(g); {
	case to <= newest:
		return g
	case n > 0 && g[n-1] == newest:
		return append(g[:n-1], to)
	default:
		return append(g, newest+1, to)
	}
}

// After returns the first number after n that was not skipped.
func (g Gaps) After(n uint64) uint64 {
	for i := 0; i+1 < len(g); i += 2 {
		if g[i] <= n+1 && n < g[i+1] {
			return g[i+1] + 1
		}
	}
	return n + 1
}

// Back finds the highest number up to n that was not skipped, and goes back from there by the given number of steps. It returns 0
// if the sequence is too short.
func (g Gaps) Back(n, steps uint64) uint64 {
	for i := len(g) - 2; i >= 0; i -= 2 {
		if n < g[i] {
			continue
		}
		above := n - min(n, g[i+1])
		if steps < above {
			break
		}
		n, steps = g[i]-1, steps-above
	}
	return n - min(n, steps)
}

// From returns the gaps that end at or after n.
func (g Gaps) From(n uint64) Gaps {
	for len(g) > 1 && g[1] < n {
		g = g[2:]
	}
	return g
}
