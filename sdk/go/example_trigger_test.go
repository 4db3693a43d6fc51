package flotilla_test

import (
	"context"
	"fmt"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func ExampleTriggers_Set() {
	ctx, ns := context.Background(), wholeNamespace("example-triggers")
	_, err := ns.Triggers.Set(ctx, "index", flotilla.TriggerSettings{Prefix: "users/", Queue: "reindex"}, nil)
	if err == nil {
		_, err = ns.KV.Put(ctx, "users/42", []byte("Ada"), nil)
	}
	if err != nil {
		fmt.Println(err)
		return
	}
	received, _ := ns.Queue("reindex").Receive(ctx, nil)
	change, _ := flotilla.ParseKeyChange(received[0].Body)
	fmt.Println(change.Kind, change.Key)
	// Output: put users/42
}
