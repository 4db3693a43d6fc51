package e2e

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// jsonObject decodes the single object that a command prints with -o json.
func jsonObject(t *testing.T, node *process.Process, args string) (object map[string]any) {
	t.Helper()
	result := node.Home.Run(t, strings.Fields(args+" -o json")...)
	require.Equal(t, done, result.Code, "%s: %s", args, result.Stderr)
	require.NoError(t, json.Unmarshal([]byte(result.Stdout), &object), result.Stdout)
	return object
}

func TestEachGetSubcommandShowsASingleResource(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		for _, args := range []string{
			"namespace create staging --protect", "schedule put nightly reports all --every 24h --overlap allow", "operator create eve",
			"queue set mails --deliveries-max 5 --dead-letter-queue dead", "workgroup set indexers --partitions 2",
		} {
			operate(t, dev, done, args)
		}
		key := strings.Split(dev.Info.APIKey, "_")[1]
		node := strings.Fields(strings.Split(operate(t, dev, done, "node list"), "\n")[1])[0]
		for _, c := range []struct {
			args, table, field string
			value              any
		}{
			{"namespace get staging", `staging .* awake, protected`, "deletion_protection", true},
			{"namespace get staging --tenant dev", `staging .* awake, protected`, "name", "staging"},
			{"schedule get nightly", `overlap +allow(?s:.*)body +all(?s:.*)next run +\d`, "every", "24h0m0s"},
			{"queue get mails", `mails +0(?s:.*)deliveries-max +5`, "name", "mails"},
			{"key get " + key, key + ` .* everything`, "id", key},
			{"operator get eve", `^NAME.*\neve +viewer.*\n$`, "role", "OPERATOR_ROLE_VIEWER"},
			{"node get " + node, node + ` .* host,gateway`, "name", node},
			{"shard get 2", `^SHARD.*\n2 .*\n$`, "shard", 2.0},
			{"workgroup get indexers", `unassigned`, "name", "indexers"},
		} {
			require.Regexp(t, c.table, operate(t, dev, done, c.args), c.args)
			require.Equal(t, c.value, jsonObject(t, dev, c.args+" --data-dir "+dev.DataDir)[c.field], c.args)
		}
		for _, noun := range []string{"namespace", "schedule", "key", "operator", "node", "shard", "sso role", "sso session", "operator sso role", "issuer"} {
			operate(t, dev, notFound, noun+" get 999")
		}
		require.NotContains(t, operate(t, dev, notFound, "key get "+dev.Info.APIKey), dev.Info.APIKey)
		reader := asTenant(t, dev, printedKey.FindString(operate(t, dev, done, "key create --allow read")))
		for _, args := range []string{"namespace get staging", "schedule get nightly", "key get " + key} {
			reader(denied, args)
		}
	})
}

func TestShowingACLIContextHidesItsAPIKey(t *testing.T) {
	t.Parallel()
	home := process.NewHome(t)
	run := func(code int, args string) string {
		t.Helper()
		result := home.Run(t, strings.Fields(args)...)
		require.Equal(t, code, result.Code, "%s: %s", args, result.Stderr)
		return result.Stdout
	}
	require.JSONEq(t, `{"name": "dev", "current": true, "has_api_key": false}`, run(done, "context get -o json"))
	run(notFound, "context get production")
	run(done, "context set production --api-url https://kv.example.com --api-key flk_id_secret --namespace shop")
	require.Regexp(t, `current +false\nAPI URLs +https://kv.example.com\nAPI key +stored \(not shown\)\nnamespace +shop\n$`, run(done, "context get production"))
	run(done, "context use production")
	require.JSONEq(t, `{"name": "production", "current": true, "api_urls": ["https://kv.example.com"], "has_api_key": true, "namespace": "shop"}`,
		run(done, "context get -o json"))
}

func TestQueueExtendCommandReplacesTheVisibilityTimeout(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		at := " --data-dir " + dev.DataDir
		operate(t, dev, done, "queue send mails hello")
		message := jsonObject(t, dev, "queue receive mails --visibility 1h"+at)
		receipt, ok := message["receipt"].(string)
		require.True(t, ok)
		require.Equal(t, map[string]any{"receipt": receipt, "extended": true}, jsonObject(t, dev, "queue extend mails "+receipt+" --visibility 2h"+at))
		operate(t, dev, usage, "queue extend mails "+receipt+" --visibility 13h")
		operate(t, dev, usage, "queue extend mails")

		// The new timeout replaces the old one, so a short timeout shows that it was applied.
		require.Empty(t, operate(t, dev, done, "queue extend mails "+receipt+" --visibility 1s"))
		again := jsonObject(t, dev, "queue receive mails --wait 5m"+at)
		require.Equal(t, message["id"], again["id"])
		require.Contains(t, operate(t, dev, failed, "queue extend mails "+receipt), receipt)
	})
}
