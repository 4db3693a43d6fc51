package main

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// The generated codecs must be up to date, because a stale codec would silently omit new fields when it encodes a message.
func TestCodecsAreUpToDate(t *testing.T) {
	t.Parallel()
	want, err := generate()
	require.NoError(t, err)
	got, err := os.ReadFile("../messages.gen.go")
	require.NoError(t, err)
	if string(want) != string(got) {
		t.Fatal("the codecs differ from the generator's output: run make generate")
	}
}
