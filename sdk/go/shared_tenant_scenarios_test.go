package flotilla_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/sdk/go/flotillatest"
)

// TestSharedScenariosOfATenant runs the scenarios for push targets, triggers and tenant settings. Each scenario has its own tenant.
func TestSharedScenariosOfATenant(t *testing.T) {
	t.Parallel()
	runScenarios(t, "../scenarios/tenant/*.txt", func(t *testing.T, _ string) scenarioStep {
		t.Helper()
		node, err := exampleNode.another(t.Context())
		require.NoError(t, err)
		t.Cleanup(node.Close)
		scenario := tenantScenario{node: node, secrets: make(map[string]bool), keyIDs: make(map[string]string)}
		return func(ctx context.Context, line string) []string {
			words := strings.Fields(line)
			return scenarioResult(scenario.push(ctx, words[0], words[1:]))
		}
	})
}

type tenantScenario struct {
	node    *flotillatest.Node
	secrets map[string]bool   // the signing secrets seen so far
	keyIDs  map[string]string // maps a description to the ID of the newest API key with that description
}

func (s *tenantScenario) push(ctx context.Context, verb string, args []string) ([]string, error) {
	targets, queue := s.node.Client.Namespace("default").PushTargets, argument(args, 0)
	switch verb {
	case "settarget":
		var opts flotilla.SetPushOptions
		if version, err := strconv.ParseUint(argument(args, 2), 10, 64); err == nil {
			opts.IfVersion = &version
		}
		return s.secret(targets.Set(ctx, queue, flotilla.PushSettings{URL: args[1]}, &opts))
	case "rotatesecret":
		return s.secret(targets.RotateSecret(ctx, queue, nil))
	case "target":
		target, err := targets.Get(ctx, queue)
		if errors.Is(err, flotilla.ErrPushTargetNotFound) {
			return []string{"nothing"}, nil
		}
		if err != nil {
			return nil, err
		}
		return []string{target.Settings.URL + " " + pushState(target)}, nil
	case "targets":
		return describeAll(targets.List(ctx, queue), func(target *flotilla.PushTarget) string { return target.Queue + " " + pushState(target) })
	case "pausetarget":
		return []string{"done"}, targets.Pause(ctx, queue)
	case "resumetarget":
		return []string{"done"}, targets.Resume(ctx, queue)
	case "deletetarget":
		deleted, err := targets.Delete(ctx, queue)
		return []string{ifSo(deleted, "done") + ifSo(!deleted, "nothing")}, err
	default:
		return s.triggers(ctx, verb, args)
	}
}

func (s *tenantScenario) secret(secret string, err error) ([]string, error) {
	if secret == "" || s.secrets[secret] {
		return []string{"same secret"}, err
	}
	s.secrets[secret] = true
	return []string{"new secret"}, err
}

func pushState(target *flotilla.PushTarget) string {
	return strings.ToLower(strings.TrimPrefix(target.State.String(), "PUSH_STATE_"))
}

func (s *tenantScenario) account(ctx context.Context, verb string, args []string) ([]string, error) {
	client, name, done := s.node.Client, argument(args, 0), []string{"done"}
	switch verb {
	case "createnamespace":
		return done, client.CreateNamespaces(ctx, name)
	case "deletenamespace":
		return done, client.DeleteNamespaces(ctx, name)
	case "protectnamespace":
		return done, client.SetNamespaceProtection(ctx, name, args[1] == "on")
	case "namespaces":
		return describeAll(client.Namespaces(ctx), func(ns flotilla.NamespaceInfo) string {
			return ifSo(strings.HasPrefix(ns.Name, name), ns.Name+ifSo(ns.DeletionProtection, " protected"))
		})
	case "protecttenant":
		return done, client.SetTenantProtection(ctx, name == "on")
	case "protection":
		on, err := client.TenantProtection(ctx)
		return []string{ifSo(on, "on") + ifSo(!on, "off")}, err
	case "allow":
		_, err := client.SetAllowList(ctx, flotilla.AllowListSpec{Ranges: args})
		return done, err
	case "allowlist":
		ranges, _, err := client.AllowList(ctx, "")
		return ranges, err
	case "createkey":
		key, _, err := client.CreateAPIKey(ctx, flotilla.APIKeySpec{Description: name})
		s.keyIDs[name] = key.ID
		return done, err
	case "rotatekey":
		key, _, _, err := client.RotateAPIKey(ctx, s.keyIDs[name], time.Hour)
		s.keyIDs[name] = key.ID
		return done, err
	case "revokekey":
		return done, client.RevokeAPIKey(ctx, s.keyIDs[name])
	case "keys":
		keys, err := client.APIKeys(ctx)
		var states []string
		for _, key := range keys {
			if key.Description == name {
				states = append(states, ifSo(key.ReplacedBy == "", "active")+ifSo(key.ReplacedBy != "", "replaced"))
			}
		}
		slices.Sort(states)
		return states, err
	case "audit":
		return describeAll(client.AuditLog(ctx, flotilla.AuditFilter{Subject: name}), (*flotilla.AuditEntry).GetAct)
	default:
		return nil, fmt.Errorf("unknown command %q", verb)
	}
}

func argument(args []string, i int) string {
	if i < len(args) {
		return args[i]
	}
	return ""
}

// describeAll formats each item as a line with the describe function, and omits empty lines.
func describeAll[T any](items iter.Seq2[T, error], describe func(T) string) ([]string, error) {
	var lines []string
	for item, err := range items {
		if err != nil {
			return nil, err
		}
		if line := describe(item); line != "" {
			lines = append(lines, line)
		}
	}
	return lines, nil
}
