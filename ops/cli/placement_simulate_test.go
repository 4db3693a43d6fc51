package cli

import (
	"bytes"
	"encoding/json"
	"encoding/xml"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// The same seed produces identical text and charts.
func TestSimulateIsDeterministic(t *testing.T) {
	t.Parallel()
	simulated := func(seed string) (told, drawn string) {
		path := filepath.Join(t.TempDir(), "out.svg")
		code, out, errOut := run(t, "placement", "simulate", "--nodes", "12", "--seed", seed, "--at", "10m:kill=1", "--at", "1h:join=2", "--svg", path)
		require.Zero(t, code, errOut)
		require.Empty(t, errOut)
		svg, err := os.ReadFile(path)
		require.NoError(t, err)
		return out, string(svg)
	}
	told, drawn := simulated("7")
	again, drawnAgain := simulated("7")
	require.Equal(t, told, again)
	require.Equal(t, drawn, drawnAgain)
	other, _ := simulated("8")
	require.NotEqual(t, told, other)

	require.Contains(t, told, "12 nodes in 3 zones, 100 shards of 3 replicas, 1.0 GiB each\n")
	require.Regexp(t, `(?m)^10m +kill n\d+ +`, told)
	require.Regexp(t, `(?m)^1h +join n13 n14 +`, told)
	for _, text := range []string{"prefers-color-scheme:dark", "Shards at risk", "GiB</text>", "<title>1h: join n13 n14</title>"} {
		require.Contains(t, drawn, text)
	}
	for decoder := xml.NewDecoder(strings.NewReader(drawn)); ; {
		if _, err := decoder.Token(); err != nil {
			require.ErrorIs(t, err, io.EOF)
			break
		}
	}
}

// A simulation that starts from saved `placement status` output uses the regions in that output. With only two regions, the shard loses its
// quorum when the larger region fails.
func TestSimulationUsesTheRegionsFromSavedStatusOutput(t *testing.T) {
	t.Parallel()
	recorded := &adminv1.GetPlacementResponse{}
	shard := &adminv1.PlacementShard{Id: 1, Wanted: 3, LeaderNodeId: "west-1"}
	for i, region := range []string{"east", "west", "west"} {
		id := region + "-" + strconv.Itoa(i)
		recorded.Nodes = append(recorded.Nodes, &adminv1.PlacementNode{Id: id, Name: id, Region: region, Hosts: true, State: "active"})
		shard.Replicas = append(shard.Replicas, &adminv1.PlacementReplica{Id: uint64(i + 1), NodeId: id, State: "voter"})
	}
	recorded.Shards = append(recorded.Shards, shard)
	text, err := protojson.Marshal(recorded)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "now.json")
	require.NoError(t, os.WriteFile(file, text, 0o600))

	code, out, errOut := run(t, "placement", "simulate", "--from", file, "--at", "1m:kill=west")
	require.Zero(t, code, errOut)
	require.Contains(t, out, "3 nodes in 2 regions")
	require.Contains(t, out, "kill west-1 west-2")
	require.Contains(t, out, "1 shard without a quorum")
	require.Contains(t, out, "surviving the loss of any region requires three")
}

// A simulation that starts from saved `placement status` output uses the node names in that output.
func TestSimulationUsesTheNodeNamesFromSavedStatusOutput(t *testing.T) {
	t.Parallel()
	recorded := &adminv1.GetPlacementResponse{}
	for _, name := range []string{"anna", "bert", "cleo", "dora"} {
		recorded.Nodes = append(recorded.Nodes, &adminv1.PlacementNode{Id: "id-" + name, Name: name, Zone: "here", Hosts: true, State: "active"})
	}
	for id := range uint64(8) {
		s := &adminv1.PlacementShard{Id: id + 1, Wanted: 3, LeaderNodeId: recorded.GetNodes()[id%4].GetId()}
		for r := range uint64(3) {
			s.Replicas = append(s.Replicas, &adminv1.PlacementReplica{Id: r + 1, NodeId: recorded.GetNodes()[(id+r)%4].GetId(), State: "voter"})
		}
		recorded.Shards = append(recorded.Shards, s)
	}
	var status, out, errOut bytes.Buffer
	require.NoError(t, output.JSON(&status, recorded))
	env := &Env{In: &status, Out: &out, Err: &errOut, LookupEnv: func(string) (string, bool) { return "", false }}
	code := Main(t.Context(), env, []string{"placement", "simulate", "--from", "-", "--at", "0:drain=bert", "-o", "json"})
	require.Zero(t, code, errOut.String())
	var told struct {
		Phases []struct {
			Events        []string
			ReplicasAdded int      `json:"replicas_added"`
			RestSeconds   *float64 `json:"rest_after_seconds"`
		}
		End string
	}
	require.NoError(t, json.Unmarshal(out.Bytes(), &told))
	require.Len(t, told.Phases, 1)
	require.Equal(t, []string{"drain bert"}, told.Phases[0].Events)
	require.Equal(t, 6, told.Phases[0].ReplicasAdded)
	require.NotNil(t, told.Phases[0].RestSeconds)
	require.Contains(t, told.End, "nodes differ by 0 in replicas")
}

func TestSimulationErrorsSuggestAFix(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(file, []byte(`{"revision": "7"}`), 0o600))
	for line, want := range map[string]string{
		"--at 10m:explode":                   "valid events are kill, revive, join",
		"--at kill=3":                        "expected TIME:EVENT, such as 10m:kill=3",
		"--at soon:kill=3":                   `invalid duration "soon"`,
		"--at -5m:kill=3":                    "is before the start",
		"--at 10m:kill":                      "needs a target",
		"--at 10m:grow=many":                 "needs a count",
		"--at 10m:join=0":                    "use 1 or more",
		"--at 10m:kill=n70":                  `there is no node and no zone "n70": one of the nodes is n1, in the zone "z1"`,
		"--at 10m:kill=10":                   "only 9 nodes run then",
		"--at 10m:revive":                    "there are no nodes then that are dead",
		"--at 1m:kill=n1 --at 2m:kill=n1":    "n1 is not among the nodes that run then",
		"--at 2h:kill=1 --duration 1h":       "use a longer duration or an earlier time",
		"--duration -1h":                     "must be positive",
		"--zones 10":                         "use 1 to 9 zones",
		"--regions 10":                       "use 0 to 9 regions",
		"--replication 2":                    "use an odd number",
		"--replication 11":                   "use more nodes or fewer replicas",
		"--nodes 0":                          "use 1 to 10000",
		"--shards 0":                         "use 1 to 1000000",
		"--rate 0":                           "use smaller shards or a higher rate",
		"--shard-size big":                   "such as 300MiB or 2GiB",
		"--from " + file:                     "pass the output of `flotilla placement status -o json`",
		"--from /dev/null":                   "expected the output of `flotilla placement status -o json`",
		"--from " + file + "-that-is-not":    "no such file",
		"--from " + file + " --nodes 5":      "cannot be combined with --from",
		"--at 1h:grow=2000000":               "can be simulated",
		"--at 1h:join=4000000000":            "can be simulated",
		"--at 1h:pause=n1":                   "takes no argument",
		"--shard-size 1TiB --rate 1":         "use smaller shards or a higher rate",
		"--at 1m:kill= --at 2m:revive --at ": "needs a target",
	} {
		code, out, told := run(t, append([]string{"placement", "simulate"}, strings.Split(line, " ")...)...)
		require.NotZero(t, code, line)
		require.Empty(t, out, line)
		require.Contains(t, told, want, line)
	}
}
