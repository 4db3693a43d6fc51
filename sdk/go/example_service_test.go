package flotilla_test

import (
	"context"
	"fmt"
	"log"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// An instance is listed until it deregisters, or until its process stops renewing its lease.
func ExampleRegistry_Register() {
	ctx, ns := context.Background(), wholeNamespace("example-register")
	registration, err := ns.Registry.Register(ctx, flotilla.Instance{Service: "orders", Address: "10.0.0.7", Port: 8080}, nil)
	if err != nil {
		log.Fatal(err)
	}

	instances, err := ns.Registry.Resolve(ctx, "orders", nil)
	if err != nil {
		log.Fatal(err)
	}
	for _, instance := range instances {
		fmt.Println(instance.Address, instance.Port)
	}

	if err := registration.Deregister(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: 10.0.0.7 8080
}

// The handler runs once for each partition that the worker owns. Here, a single worker owns the only partition.
func ExampleWorkGroups_Run() {
	ns := wholeNamespace("example-work-group")
	ctx, stop := context.WithCancel(context.Background())
	err := ns.WorkGroups.Run(ctx, "indexers", &flotilla.WorkOptions{Partitions: 1}, func(ctx context.Context, p *flotilla.Partition) error {
		// The write carries a fencing token, so it is rejected if another worker has taken over the partition.
		if _, err := ns.KV.Put(ctx, fmt.Sprint("done/", p.Number), nil, &flotilla.PutOptions{Fence: p.Fence()}); err != nil {
			return err
		}
		fmt.Println("indexed partition", p.Number)
		stop()
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: indexed partition 0
}
