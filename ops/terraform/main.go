// Command terraform is the Flotilla provider for Terraform and OpenTofu. It is a separate module, so that the
// server does not depend on the plugin framework. docs/use/terraform.md explains how to install it.
package main

import (
	"fmt"
	"os"
	_ "time/tzdata" // plans validate time zones, which many CI images lack

	"github.com/hashicorp/terraform-plugin-go/tfprotov6/tf6server"

	"github.com/flotillakv/flotilla/ops/terraform/internal/provider"
)

func main() {
	if err := tf6server.Serve("registry.opentofu.org/flotillakv/flotilla", provider.NewServer); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
