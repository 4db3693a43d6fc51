package provider

import (
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// This file has the parts that the resources' check methods share.
//
// A check must report an invalid value even if others are unknown, and must not fail because of an unknown value. It
// therefore substitutes valid values for unknown values, which decode as zero. Where zero is itself invalid, the schema
// rejects it, so that a check can tell the two apart. Terraform repeats the plan during the apply, with all values known.
//
// Checks call the server's own validation. A few rules are private to the gateway and are repeated in this package.
// tests/terraform compares them with the server's.

const (
	// checkRetryPeriod is short, because the same run may have yet to start the cluster. A check that cannot reach
	// the cluster leaves the decision to the apply.
	checkRetryPeriod = 3 * time.Second

	// unknownName is the substitute for an unknown name or word.
	unknownName = "unknown"
	// unknownURL is the substitute for an unknown URL. It is never requested.
	unknownURL = "https://unknown.invalid"

	descriptionBytesMax = 256
	day                 = 24 * time.Hour
)

// checkName validates the name of a tenant, namespace or role, unless it is unknown.
func checkName(kind, name string) error {
	if name == "" {
		return nil
	}
	return tenancy.ValidateName(kind, name)
}

func checkDescription(description string) error {
	return procedure.Require(len(description) <= descriptionBytesMax, "description", "must be at most %d bytes", descriptionBytesMax)
}

// parseKnownRanges parses the known entries of an allow-list. It returns nil if there are none.
func parseKnownRanges(argument string, ranges []string) (*allowlist.List, error) {
	list, err := allowlist.Parse(knownStrings(ranges))
	return list, inArgument(argument, err)
}

func knownStrings(list []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return s == "" })
}

// inArgument attributes an error, which may be nil, to an argument.
func inArgument(name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", name, err)
}
