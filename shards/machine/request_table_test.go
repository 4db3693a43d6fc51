package machine

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

func (t *digestTable) len() (count int) {
	for i := range t.parts {
		count += t.parts[i].count
	}
	return count
}

func TestDigestTableBehavesLikeAMap(t *testing.T) {
	t.Parallel()
	for name, digestAt := range map[string]func(int) requestDigest{
		"random digests": func(i int) requestDigest { return digestOf(1, strconv.Itoa(i)) },
		// Half of each digest is zero, so all hashes are equal until the table has a seed.
		"equal hashes": func(i int) requestDigest { return requestDigest{byte(i)} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const steps, digests = 100_000, 5000
			random, answers := rand.New(rand.NewPCG(1, 2)), &keptAnswers{count: 1}
			table, want := &digestTable{}, map[requestDigest]uint32{}
			for step := range steps {
				if step > steps/2 {
					table.seedOnce(random.Uint64(), answers)
				}
				digest := digestAt(random.IntN(digests))
				table.prefetch(digest)
				require.Equal(t, want[digest], table.get(digest, answers), "step %d", step)
				if random.IntN(2) == 0 {
					table.remove(digest, answers)
					delete(want, digest)
					continue
				}
				want[digest] = answers.grow()
				answers.at(want[digest]).digest = digest
				table.set(want[digest], answers)
			}
			require.Len(t, want, table.len())
		})
	}
}

func TestDigestTableGrowsInSmallSteps(t *testing.T) {
	t.Parallel()
	table, answers := &digestTable{seed: 7}, &keptAnswers{count: 1}
	for i := range answersKeptMax {
		number := answers.grow()
		answers.at(number).digest = digestOf(1, strconv.Itoa(i))
		table.set(number, answers)
	}
	for i := range table.parts {
		require.LessOrEqual(t, len(table.parts[i].cells), 4096)
	}
}
