package render

import (
	"fmt"
	"strings"

	"connectrpc.com/connect"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// data gives one execution of a template access to its inputs.
type data struct {
	// ask returns the value of a dependency.
	ask       func(dependency) (any, error)
	lookupEnv func(string) (string, bool)
	// former holds the service instances that the existing output file lists. instances holds those that this execution has
	// read. Both maps are keyed by service name.
	former, instances map[string][]any
	// vanished lists the services that have no healthy instance, and therefore keep their former instances.
	vanished []string
}

// missing returns a not-found error for data that the template requires.
func missing(format string, parts ...any) error {
	return &flotilla.Error{Code: connect.CodeNotFound, Message: fmt.Sprintf(format, parts...)}
}

// ask returns the value of the dependency named by the call's first argument.
func (c *call) ask(of kind) any {
	name := c.text(0)
	if c.err != nil {
		return nil
	}
	return c.result(c.data.ask(dependency{of, name}))
}

func key(c *call) any {
	value := c.ask(kindKey)
	if value == nil {
		return c.fail(missing("there is no key %q", c.text(0)))
	}
	return value
}

func keyOrDefault(c *call) any {
	if value := c.ask(kindKey); value != nil {
		return value
	}
	return c.args[1]
}

func keys(c *call) any {
	entries := c.ask(kindKeys)
	if !isTrue(entries) {
		return c.fail(missing("no key starts with %q; use keysOrNone to allow that", c.text(0)))
	}
	return entries
}

// folder returns the keys in a folder, like consul-template's ls and tree functions. Keys that end in a slash
// represent folders, and are omitted.
func folder(c *call, recursive bool) any {
	prefix := c.text(0)
	if prefix != "" && !strings.HasSuffix(prefix, "/") {
		c.args[0] = prefix + "/"
	}
	entries, _ := c.ask(kindKeys).([]any)
	c.steps += len(entries)
	found := []any{}
	for _, item := range entries {
		entry, _ := item.(map[string]any)
		name, _ := entry["Name"].(string)
		if name != "" && !strings.HasSuffix(name, "/") && (recursive || !strings.Contains(name, "/")) {
			found = append(found, map[string]any{"Key": name, "Path": entry["Key"], "Value": entry["Value"]})
		}
	}
	return found
}

func documentOf(c *call) document {
	found, ok := c.ask(kindConfig).(document)
	if !ok {
		c.fail(missing("there is no configuration document %q", c.text(0)))
	}
	return found
}

// service returns a service's healthy instances, or its previous instances if none is healthy. Failing the template instead would
// let a single unavailable service block updates for all other services in the file.
func service(c *call) any {
	name := c.text(0)
	instances, _ := c.ask(kindService).([]any)
	if len(instances) == 0 {
		if instances = c.data.former[name]; len(instances) == 0 {
			return c.fail(missing("%q has no healthy instance; use serviceOrNone to allow that", name))
		}
		if c.data.instances[name] == nil {
			c.data.vanished = append(c.data.vanished, name)
		}
	}
	c.data.instances[name] = instances
	return instances
}

func services(c *call) any {
	names := c.ask(kindServices)
	if !isTrue(names) {
		return c.fail(missing("no service with the prefix %q has a healthy instance", c.text(0)))
	}
	return names
}

func env(c *call) any {
	if value, ok := c.data.lookupEnv(c.text(0)); ok {
		return value
	}
	return nil
}
