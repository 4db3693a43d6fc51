// Command recorddemo runs `flotilla demo` and saves its terminal output as an animated SVG, for `make
// picture-demo`.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"
	_ "time/tzdata" // as in the flotilla binary

	"github.com/flotillakv/flotilla/ops/cli"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: record FILE.svg")
		os.Exit(2)
	}
	if err := record(context.Background(), os.Args[1]); err != nil { //nolint:forbidigo // main makes the first context
		fmt.Fprintln(os.Stderr, "record:", err)
		os.Exit(1)
	}
}

func record(ctx context.Context, path string) error {
	t := &tape{now: time.Now}
	env := &cli.Env{In: strings.NewReader(""), Out: t, Err: os.Stderr, Terminal: true, LookupEnv: func(string) (string, bool) { return "", false }}
	if code := cli.Main(ctx, env, []string{"demo"}); code != 0 {
		return fmt.Errorf("flotilla demo exited with code %d", code)
	}
	film, err := edit(t.frames)
	if err != nil {
		return err
	}
	picture := film.svg()
	fmt.Fprintf(os.Stderr, "%s: %d frames, %.0f s, %d KB\n", path, len(film.frames), film.length.Seconds(), len(picture)/1000)
	return os.WriteFile(path, []byte(picture), 0o644) //nolint:gosec // a picture of the documentation, where the caller wants it
}
