package serve

import (
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/ops/node/memory"
	"github.com/flotillakv/flotilla/shards/store"
)

func TestMemoryIsDividedAmongCachesAndMemTables(t *testing.T) {
	t.Parallel()
	const unset = math.MaxInt64
	for name, tt := range map[string]struct {
		limits                 memory.Limits
		goLimit                int64
		nodes                  int
		chosen                 int64
		cache, heads, memTable int64
	}{
		"a machine":                {memory.Limits{Machine: 24 << 30}, unset, 1, 0, 6 << 30, 256 << 20, 32 << 20},
		"a container":              {memory.Limits{Machine: 24 << 30, Container: 512 << 20}, unset, 1, 0, 128 << 20, 64 << 20, 32 << 20},
		"a small container":        {memory.Limits{Machine: 24 << 30, Container: 128 << 20}, unset, 1, 0, 32 << 20, 16 << 20, 8 << 20},
		"next to nothing":          {memory.Limits{Container: 1000}, unset, 1, 0, 1 << 20, 1 << 20, 1 << 20},
		"three nodes":              {memory.Limits{Machine: 24 << 30}, unset, 3, 0, 2 << 30, 256 << 20, 32 << 20},
		"GOMEMLIMIT":               {memory.Limits{Machine: 24 << 30}, 1 << 30, 1, 0, 256 << 20, 256 << 20, 32 << 20},
		"GOMEMLIMIT above a limit": {memory.Limits{Machine: 2 << 30}, 4 << 30, 1, 0, 512 << 20, 256 << 20, 32 << 20},
		"what was chosen":          {memory.Limits{Machine: 24 << 30, Container: 512 << 20}, 1 << 30, 3, 1 << 30, 1 << 30, 512 << 20 / 24, 512 << 20 / 48},
		"nothing is known":         {memory.Limits{}, unset, 1, 0, 0, 256 << 20, 32 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if !store.OffHeap && tt.chosen == 0 && tt.cache > partBytesMin {
				tt.cache /= cachePartOfGo / cachePart
			}
			of := divideMemory(tt.limits, tt.goLimit, tt.nodes, store.Config{CacheBytes: tt.chosen})
			require.Equal(t, []int64{tt.cache, tt.heads, tt.memTable}, []int64{of.CacheBytes, of.HeadBytes, int64(of.MemTableBytes)})
			of.Dir = "x"
			require.NoError(t, of.WithDefaults().Validate())
		})
	}
}

// The cache size can come from a flag, the environment or a file.
func TestConfiguredCacheSizeIsUsed(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "settings.yaml")
	require.NoError(t, os.WriteFile(file, []byte("cache_bytes: 3000000\n"), 0o600))
	limits := memory.Limits{Machine: 24 << 30, Container: 512 << 20}
	for name, tt := range map[string]struct {
		args []string
		env  map[string]string
		want int64
	}{
		"nowhere":         {nil, nil, 128 << 20},
		"a flag":          {[]string{"--cache-bytes", "1000000"}, map[string]string{"FLOTILLA_CACHE_BYTES": "2000000"}, 1_000_000},
		"the environment": {nil, map[string]string{"FLOTILLA_CACHE_BYTES": "2000000", "FLOTILLA_CONFIG": file}, 2_000_000},
		"a file":          {[]string{"--config", file}, nil, 3_000_000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var opts nodeOptions
			var cfg node.Config
			flags := pflag.NewFlagSet("", pflag.ContinueOnError)
			opts.bind(flags, &cfg, slog.LevelInfo)
			require.NoError(t, flags.Parse(tt.args))
			require.NoError(t, config.Fill(flags, func(name string) (string, bool) { value, ok := tt.env[name]; return value, ok }))
			if store.OffHeap || tt.want < 128<<20 {
				require.Equal(t, tt.want, divideMemory(limits, math.MaxInt64, 1, cfg.Store).CacheBytes)
			}
		})
	}
}

// An eighth of the container's memory always stays free.
func TestContainerKeepsMemoryHeadroom(t *testing.T) {
	t.Parallel()
	for nodes := 1; nodes <= devClusterMax; nodes++ {
		for size := int64(128 << 20); size < 1<<40; size += size / 3 {
			limits := memory.Limits{Container: uint64(size)}
			others := divideMemory(limits, math.MaxInt64, nodes, store.Config{}).OffHeapBytes() * int64(nodes)
			require.LessOrEqual(t, others+goMemory(limits, others), size-size/8, "%d nodes in %d bytes", nodes, size)
		}
	}
	require.EqualValues(t, 128<<20, goMemory(memory.Limits{Container: 512 << 20}, 1<<30), "Go still gets memory if the configured cache is too large")
}

// If the heap ballast counted toward a small GOMEMLIMIT, the process would collect garbage all the time. The test is not
// parallel, because the limit belongs to the process.
func TestHeapBallastIsAddedToTheConfiguredGOMEMLIMIT(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for chosen, want := range map[int64]int64{64 << 30: 64<<30 + ballastBytes, math.MaxInt64: math.MaxInt64} {
		debug.SetMemoryLimit(chosen)
		env := &term.Env{LookupEnv: func(name string) (string, bool) { return strconv.FormatInt(chosen, 10), name == "GOMEMLIMIT" }}
		tuneMemory(env, &node.Config{Log: slog.New(slog.DiscardHandler)}, 1, ballastBytes)
		require.Equal(t, want, debug.SetMemoryLimit(-1))
	}
}
