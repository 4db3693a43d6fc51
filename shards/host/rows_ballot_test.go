package host

import (
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// In the test cases, each letter is a voter's row hash, and a dash is a voter that does not respond. The replica's own hash is
// "a".
func TestVotingOnRowHashes(t *testing.T) {
	t.Parallel()
	for want, ballots := range map[string][]string{
		"agrees":   {"a", "aa", "aab", "aa-", "aaabb"},
		"outvoted": {"abb", "bb", "abbb", "aabbb", "abbb-"},
		"split":    {"b", "ab", "abc", "ab-", "aabb", "abb--"},
		"unknown":  {"", "-", "a-", "a--", "aa--"},
	} {
		for _, letters := range ballots {
			b := rowBallot{own: &internalv1.RowHash{Hash: []byte("a")}, hashes: map[shards.Member]*internalv1.RowHash{}}
			for i, letter := range []byte(letters) {
				if b.voters = append(b.voters, shards.Member{Replica: uint64(i)}); letter != '-' {
					b.hashes[b.voters[i]] = &internalv1.RowHash{Hash: []byte{letter}}
				}
			}
			got := "unknown"
			if verdict, known := b.tally(); known {
				got = verdict.String()
			}
			require.Equal(t, want, got, letters)
		}
	}
}
