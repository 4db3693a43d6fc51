package kv

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/internal/textfile/bom"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newImportCommand(env *term.Env) *cobra.Command {
	var permanent bool
	cmd := &cobra.Command{
		Use: "import FILE", Short: "Import keys from JSON lines",
		Long: `Imports the output of 'kv export'. Use "-" to read stdin. Each line has "key" and "value", or
"key_base64" and "value_base64" for binary data. A key with "expires_at" gets a TTL that ends at
that time, and is skipped if it has already expired. If the import fails partway, you can run it again.`,
		Example: "  $ flotilla kv import keys.jsonl\n  $ echo '{\"key\": \"a\", \"value\": \"1\"}' | flotilla kv import -",
	}
	cmd.Flags().BoolVar(&permanent, "permanent", false, "import all keys without a TTL, including those that have expired")
	config.OnCommandLine(cmd.Flags(), "permanent")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		in := env.In
		if args[0] != "-" {
			file, err := os.Open(args[0])
			if err != nil {
				return exit.Usage(err)
			}
			defer file.Close()
			in = file
		}
		written, err := importKeys(ctx, env, ns.KV, in, permanent)
		if err != nil {
			return fmt.Errorf("%w (%d keys were written)", err, written)
		}
		return env.Printf("%d keys are written\n", written)
	})
}

const (
	// importConcurrency is the maximum number of concurrent writes.
	importConcurrency = 256
	// lineBytesMax is the maximum line length, which is enough for the largest value.
	lineBytesMax = 32 << 20
)

// importKeys writes the keys from in. If a key appears twice, the last value wins.
func importKeys(ctx context.Context, env *term.Env, kv *flotilla.KV, in io.Reader, permanent bool) (written int, err error) {
	if err := checkLines(in, permanent); err != nil {
		return 0, err
	}
	count, expired := output.NewCounter(env, "keys"), 0
	batch := make(map[string]*importedKey)
	write := func() error {
		group, ctx := errgroup.WithContext(ctx)
		for key, line := range batch { //tidy:order they are different keys
			group.Go(func() error {
				var opts flotilla.PutOptions
				if line.ExpiresAt != nil {
					opts.TTL = max(time.Until(*line.ExpiresAt), time.Second)
				}
				_, err := kv.Put(ctx, key, line.value(), &opts)
				return err
			})
		}
		if err := group.Wait(); err != nil {
			return err
		}
		written += len(batch)
		count.Add(len(batch))
		clear(batch)
		return nil
	}
	err = eachLine(in, permanent, func(line *importedKey) error {
		if line.ExpiresAt != nil && time.Until(*line.ExpiresAt) <= 0 {
			expired++
			return nil
		}
		key := line.key()
		if _, twice := batch[key]; twice || len(batch) == importConcurrency {
			if err := write(); err != nil {
				return err
			}
		}
		batch[key] = line
		return nil
	})
	if err == nil || exit.IsUsage(err) { // write the keys before an invalid line
		err = errors.Join(write(), err)
	}
	if err == nil && expired > 0 {
		env.Notef("skipped %d keys that have expired since the export", expired)
	}
	return written, err
}

// checkLines validates a regular file in advance, so that an invalid line prevents all writes. Streams are validated
// during the import instead.
func checkLines(in io.Reader, permanent bool) error {
	file, ok := in.(*os.File)
	if !ok {
		return nil
	}
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		return err
	}
	begin, err := file.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	if err := eachLine(file, permanent, func(*importedKey) error { return nil }); err != nil {
		return err
	}
	_, err = file.Seek(begin, io.SeekStart)
	return err
}

// eachLine calls do for each key, and stops at the first error. With permanent, the keys have no expiry time.
func eachLine(in io.Reader, permanent bool, do func(*importedKey) error) error {
	lines := bufio.NewScanner(bom.NewReader(in))
	lines.Buffer(nil, lineBytesMax)
	for number := 1; lines.Scan(); number++ {
		if len(bytes.TrimSpace(lines.Bytes())) == 0 {
			continue
		}
		line, err := parseLine(lines.Bytes())
		if err != nil {
			return exit.Usagef("line %d: %w", number, err)
		}
		if permanent {
			line.ExpiresAt = nil
		} else if line.leased() && line.ExpiresAt == nil {
			return exit.Usagef(`line %d: the key has a "lease" but no "expires_at": export it again, or pass --permanent to import it without a TTL`, number)
		}
		if err := do(line); err != nil {
			return err
		}
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return exit.Usagef("a line is longer than %d MiB: expected one key per line", lineBytesMax>>20)
	}
	return lines.Err()
}

// importedKey holds the fields that an import reads from a line.
type importedKey struct {
	Key         *string `json:"key"`
	KeyBase64   []byte  `json:"key_base64"`
	Value       *string `json:"value"`
	ValueBase64 []byte  `json:"value_base64"`
	// Lease is the lease ID, which other programs may encode as a number.
	Lease     any        `json:"lease"`
	ExpiresAt *time.Time `json:"expires_at"`
}

func parseLine(text []byte) (*importedKey, error) {
	if !utf8.Valid(text) { // the decoder would substitute replacement characters
		return nil, errors.New("invalid UTF-8: save the file as UTF-8, or use \"value_base64\" for binary data")
	}
	line := &importedKey{}
	err := json.Unmarshal(text, line)
	switch {
	case err != nil:
		return nil, fmt.Errorf("invalid JSON, expected the format of kv export: %w", err)
	case line.Key != nil && line.KeyBase64 != nil:
		return nil, errors.New(`has both "key" and "key_base64": use only one`)
	case line.key() == "":
		return nil, errors.New(`has no "key"`)
	case line.Value != nil && line.ValueBase64 != nil:
		return nil, errors.New(`has both "value" and "value_base64": use only one`)
	case line.Value == nil && line.ValueBase64 == nil:
		return nil, errors.New(`has no "value"`)
	}
	return line, nil
}

func (k *importedKey) key() string {
	if k.Key != nil {
		return *k.Key
	}
	return string(k.KeyBase64)
}

func (k *importedKey) value() []byte {
	if k.Value != nil {
		return []byte(*k.Value)
	}
	return k.ValueBase64
}

func (k *importedKey) leased() bool {
	return k.Lease != nil && k.Lease != "" && k.Lease != "0" && k.Lease != 0.0
}
