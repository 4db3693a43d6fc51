package main

import (
	"bytes"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOpenAPIDocumentIsUpToDate(t *testing.T) {
	t.Parallel()
	fresh, err := describe("../../../../proto")
	require.NoError(t, err)
	committed, err := os.ReadFile("../openapi.json")
	require.NoError(t, err)
	if !bytes.Equal(fresh, committed) {
		t.Fatal("the protos or the table of gateway/protocols/rest have changed: run make generate, or go run ./gateway/protocols/openapi/generate")
	}
}

func TestComments(t *testing.T) {
	t.Parallel()
	got := comments{}
	got.read(`
// Not of anything.

// A service
// of two lines.
//
// Its list:
// - one
service S {
  // Calls.
  rpc Call(M) returns (M) {
    option idempotency_level = NO_SIDE_EFFECTS;
  }
  // Streams {
  rpc Stream(M) returns (stream M);
}

// Is empty.
message Empty {}

// Has all.
message M {
  reserved 2;
  // Is nested.
  enum E {
    // Is 0.
    E_UNSPECIFIED = 0;
  }
  // Is a choice.
  oneof choice {
    // Is a member.
    string message = 1; // or = 2; {
  }
  // Is a map.
  map<string, string> labels = 3 [deprecated = true];
}
`)
	require.Equal(t, comments{
		"S": "A service of two lines.\n\nIts list:\n- one", "S.Call": "Calls.", "S.Stream": "Streams {", "Empty": "Is empty.", "M": "Has all.",
		"M.E": "Is nested.", "M.E.E_UNSPECIFIED": "Is 0.", "M.choice": "Is a choice.", "M.message": "Is a member.", "M.labels": "Is a map.",
	}, got)
}
