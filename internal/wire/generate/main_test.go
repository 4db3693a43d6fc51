package main

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// Stale codecs would leave out a new field when they encode a message.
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
