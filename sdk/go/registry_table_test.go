package flotilla

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestInstanceTableReturnsIndependentListsAndStaysSmall(t *testing.T) {
	t.Parallel()
	const ids = 30
	random := rand.New(rand.NewPCG(1, 1))
	var table instanceTable
	model := map[string]Instance{}
	var kept, wanted [][]Instance
	for n := range 2000 {
		id := fmt.Sprint("instance-", random.IntN(ids))
		if random.IntN(3) == 0 {
			table.remove(id)
			delete(model, id)
		} else {
			rarely := func() int { return 1 + random.IntN(8)/7 }
			model[id] = Instance{
				Service: "orders", ID: id, Address: fmt.Sprint("host-", n), Port: 1 + n, Zone: fmt.Sprint(rarely()), Weight: rarely(),
				Version: fmt.Sprint(n / 100), Metadata: map[string]string{"tier": fmt.Sprint(rarely())}, Health: Health(rarely()),
				HealthNote: fmt.Sprint(rarely()), Since: time.Unix(int64(n), int64(n)).UTC(), Lease: int64(-1 - n), Doubtful: rarely() == 1,
			}
			table.put(model[id])
		}
		clear(table.list()) // an application may modify its list
		kept = append(kept, table.list())
		wanted = append(wanted, slices.SortedFunc(maps.Values(model), func(a, b Instance) int { return strings.Compare(a.ID, b.ID) }))
		require.LessOrEqual(t, len(table.templates), 2*ids)
		require.LessOrEqual(t, table.text.Len(), 2*ids*len("instance-00host-0000"))
	}
	for n := range kept {
		require.Equal(t, wanted[n], append([]Instance(nil), kept[n]...))
	}
	require.Equal(t, 13, reflect.TypeFor[Instance]().NumField(), "add the new field to instanceTable and to this test")
}
