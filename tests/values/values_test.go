package values

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestMain(m *testing.M) { os.Exit(process.Main(m)) }

type object = map[string]any

// One language writes a value, and each other language updates it with a type that lacks some of its fields. Everything else
// must stay unchanged. Only an ambiguous change of a list may be rejected.
func TestAnUpdateInAnotherLanguageChangesNothingElse(t *testing.T) {
	ctx, node := t.Context(), process.Dev(t)
	ns := node.Client(t).Namespace("default")
	env := []string{"FLOTILLA_API_URL=" + node.Info.APIURL, "FLOTILLA_API_KEY=" + node.Info.APIKey}
	services := []service{goService(ctx, ns), typeScriptService(t, env), pythonService(t, env)}
	require.NoError(t, ns.Queue("orders").Set(ctx, flotilla.QueueSettings{JobRetention: time.Hour}))
	lease, err := ns.Leases.Grant(ctx, time.Hour, nil)
	require.NoError(t, err)

	runs := 0
	rapid.Check(t, func(t *rapid.T) {
		read := func(key string) *flotilla.TTLResult {
			found, err := ns.KV.GetWithTTL(ctx, key)
			require.NoError(t, err)
			return found
		}
		put := func(key string, text []byte, opts *flotilla.PutOptions) {
			_, err := ns.KV.Put(ctx, key, text, opts)
			require.NoError(t, err)
		}
		update, mayFail := anyUpdate(t)
		order := anyOrder(t, &update, &mayFail)
		runs++
		write := rapid.SampledFrom([]call{{}, {TTL: 3600}, {Lease: strconv.FormatInt(lease.ID, 10)}}).Draw(t, "lifetime")
		write.Source = fmt.Sprint("source/", runs)
		put(write.Source, encode(t, order), nil)

		var handles []string
		for i, writer := range services {
			write.Key = fmt.Sprint(writer.language, "/", runs)
			handle, err := writer.do(write)
			require.NoError(t, err, writer.language)
			handles = append(handles, handle)
			written := read(write.Key)
			require.Equal(t, exact(order), exact(decode(t, written.Value)), "%s wrote %s", writer.language, written.Value)

			// No float holds these digits, so only a writer without a type can store them.
			text := bytes.ReplaceAll(written.Value, []byte(`"price":0.25`), []byte(`"price": 0.250000000000000000001`))
			for _, updater := range []service{services[(i+1)%3], services[(i+2)%3]} {
				put(write.Key, text, &flotilla.PutOptions{KeepLease: true})
				want := decode(t, text)
				update.Key = write.Key
				if _, err := updater.do(update); err == nil {
					apply(want, update)
				} else {
					require.True(t, mayFail, "%s: %v", updater.language, err)
					require.ErrorContains(t, err, "changed or replaced")
				}
				got := read(write.Key)
				require.Equal(t, exact(want), exact(decode(t, got.Value)), "%s changed %s to %s", updater.language, text, got.Value)
				require.Equal(t, written.Lease, got.Lease, updater.language)
				require.Equal(t, write.TTL != 0 || write.Lease != "", got.Expires, updater.language)
				require.LessOrEqual(t, got.RemainingTTL, written.RemainingTTL, updater.language)
			}
		}
		require.NotEmpty(t, handles[0])
		require.Equal(t, []string{handles[0], handles[0], handles[0]}, handles, "duplicate jobs get the first job's handle")
	})
}

func anyUpdate(t *rapid.T) (update call, mayFail bool) {
	update.Edits = rapid.SampledFrom([][]string{
		{"count"},
		{"remove"},
		{"prepend"},
		{"reverse"},
		{"rename"},
		{"rename owner"},
		{"delete note"},
		{"replace"},
		{"count", "reverse"},
		{"count", "prepend"},
		{"remove", "prepend"},
	}).Draw(t, "edits")
	update.Text = "new " + anyText(t)
	return update, len(update.Edits) > 1 || update.Edits[0] == "replace"
}

// anyOrder also chooses the line that the update applies to.
func anyOrder(t *rapid.T, update *call, mayFail *bool) object {
	lines := make([]any, rapid.IntRange(1, 4).Draw(t, "lines"))
	update.Index = rapid.IntRange(0, len(lines)-1).Draw(t, "index")
	// The older type cannot tell twins apart, so reordering them would not be a change at all.
	twins := len(update.Edits) == 1 && update.Edits[0] != "reverse" && rapid.Bool().Draw(t, "twins")
	*mayFail = *mayFail || twins && update.Edits[0] == "remove"
	for i := range lines {
		sku := fmt.Sprint("sku ", i)
		if twins {
			sku = "twin"
		}
		lines[i] = object{"sku": sku, "count": json.Number(strconv.Itoa(rapid.IntRange(0, 1).Draw(t, "count"))), "extra": anyValue(t, 1)}
	}
	order := object{
		"id": anyInteger(t), "price": anyDecimal(t), "name": anyText(t), "lines": lines, "extra": anyValue(t, 3),
		"owner": object{"name": anyText(t), "extra": anyValue(t, 2)},
	}
	if rapid.Bool().Draw(t, "note") {
		order["note"] = anyText(t)
	}
	return order
}

func anyValue(t *rapid.T, depth int) any {
	switch kind := rapid.IntRange(0, 4+2*min(depth, 1)).Draw(t, "kind"); kind {
	case 0:
		return anyInteger(t)
	case 1:
		return anyDecimal(t)
	case 2:
		return anyText(t)
	case 3:
		return rapid.Bool().Draw(t, "bool")
	case 4:
		return nil
	default:
		list, members := []any{}, object{}
		for range rapid.IntRange(0, 3).Draw(t, "parts") {
			part := anyValue(t, depth-1)
			list, members[anyText(t)] = append(list, part), part
		}
		return []any{list, members}[kind-5]
	}
}

func anyInteger(t *rapid.T) json.Number {
	large := rapid.SampledFrom([]int64{1<<53 + 1, math.MaxInt64, math.MinInt64, 1 << 60, 1234567890123456800})
	return json.Number(strconv.FormatInt(rapid.OneOf(large, rapid.Int64()).Draw(t, "integer"), 10))
}

func anyDecimal(t *rapid.T) json.Number {
	number := rapid.OneOf(rapid.SampledFrom([]float64{0.25, 0.1, 1, 1e21}), rapid.Float64()).Draw(t, "decimal")
	return json.Number(strconv.FormatFloat(number, 'e', -1, 64))
}

func anyText(t *rapid.T) string {
	odd := rapid.SampledFrom([]string{"Жук 😀", "<a&b>\u2028\"\\\x00", "__proto__", "12345678901234567890", "2027-01-05T12:00:00Z", "]"})
	return rapid.OneOf(odd, rapid.StringN(0, 8, -1)).Draw(t, "text")
}

// apply makes an update to the complete value.
func apply(order object, c call) {
	for _, edit := range c.Edits {
		lines, _ := order["lines"].([]any)
		switch edit {
		case "rename":
			order["name"] = c.Text
		case "rename owner":
			owner, _ := order["owner"].(object)
			owner["name"] = c.Text
		case "delete note":
			delete(order, "note")
		case "count":
			line, _ := lines[c.Index].(object)
			count, _ := strconv.Atoi(fmt.Sprint(line["count"]))
			line["count"] = json.Number(strconv.Itoa(count + 1))
		default:
			order["lines"] = editList[any](lines, edit, c.Index, object{"sku": c.Text, "count": json.Number("-1")})
		}
	}
}

// exact replaces each number with its exact fraction. It omits a note that is null, which is how Python writes a missing note.
func exact(value any) any {
	switch value := value.(type) {
	case json.Number:
		fraction, _ := new(big.Rat).SetString(value.String())
		return json.Number(fraction.RatString())
	case []any:
		list := []any{}
		for _, part := range value {
			list = append(list, exact(part))
		}
		return list
	case object:
		members := object{}
		for name, part := range value {
			if name != "note" || part != nil {
				members[name] = exact(part)
			}
		}
		return members
	default:
		return value
	}
}

func encode(t *rapid.T, order object) []byte {
	text, err := json.Marshal(order)
	require.NoError(t, err)
	return text
}

func decode(t *rapid.T, text []byte) (order object) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	require.NoError(t, decoder.Decode(&order))
	return order
}
