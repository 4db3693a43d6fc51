package kv

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/limitflags"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newTxnCommand(env *term.Env) *cobra.Command {
	var ifs, then, other []string
	var txn flotilla.Txn
	cmd := &cobra.Command{
		Use:   "txn",
		Short: "Run a transaction",
		Long: `Atomically runs --then if every --if is true, and --else otherwise. Each flag can be repeated.

A condition is exists(KEY), absent(KEY) or FIELD(KEY) RELATION VALUE. FIELD is value, number,
version, create, mod or lease. RELATION is =, !=, < or >. value compares bytes, and number compares
integers. A missing key has number 0 and version 0.

The condition ratelimit(BUCKET), followed by --rate and optionally --period, --burst and --cost, is
true if the bucket has enough tokens. The tokens are taken only if --then runs.

An operation is one of
  get KEY, put KEY VALUE, add KEY NUMBER, delete KEY, range PREFIX,
  send QUEUE MESSAGE, ack QUEUE RECEIPT, release LOCK TOKEN,
  schedule NAME QUEUE WHEN MESSAGE, unschedule NAME,
  publish DOCUMENT BODY, deregister SERVICE ID.
VALUE, MESSAGE and BODY extend to the end of the operation. WHEN is an interval such as 15m, a time
such as 2030-01-31T08:00:00Z, or a quoted cron expression. To make a key expire, write --ttl DURATION
before the KEY of a put or add.

Use single or double quotes around a key or value that contains spaces. The quotes are removed. To
keep them, wrap the value in the other kind of quotes.`,
		Example: `  $ flotilla kv txn --if 'absent(leader)' --then 'put leader me' --else 'get leader'
  $ flotilla kv txn --if 'absent(seen/7)' --then 'put --ttl 1d seen/7 yes' --then 'add orders 1'
  $ flotilla kv txn --if 'value(a) = 1' --if 'mod(b) < 20' --then 'put a 2' --then 'delete b'
  $ flotilla kv txn --if 'number(stock) > 0' --then 'add stock -1'
  $ flotilla kv txn --if 'ratelimit(users/eve) --rate 5 --period 1h' --then 'send exports eve'
  $ flotilla kv txn --if 'exists("my key")' --then 'put "my key" new value'
  $ flotilla kv txn --then 'put orders/7 paid' --then 'send mails order 7 is paid' --then 'ack payments 1f-0-k3v9x2'`,
		PreRunE: func(*cobra.Command, []string) (err error) {
			err = parseTxn(&txn, ifs, then, other)
			if err == nil && len(txn.Then)+len(txn.Else) == 0 {
				err = errors.New("at least one --then or --else is required")
			}
			return exit.Usage(err)
		},
	}
	out, f := output.Bind(env, cmd), cmd.Flags()
	f.StringArrayVar(&ifs, "if", nil, "condition to check")
	f.StringArrayVar(&then, "then", nil, "operation to run if all conditions are true")
	f.StringArrayVar(&other, "else", nil, "operation to run otherwise")
	cmdline.BindFence(f, &txn.Fence)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		result, err := ns.KV.Txn(ctx, txn)
		if err != nil {
			return err
		}
		return printTxn(out, result)
	})
}

func parseTxn(txn *flotilla.Txn, ifs, then, other []string) error {
	var errs []error
	for _, text := range ifs {
		c, err := parseCondition(text)
		txn.If, errs = append(txn.If, c), append(errs, err)
	}
	for _, text := range then {
		op, err := parseOp(text)
		txn.Then, errs = append(txn.Then, op), append(errs, err)
	}
	for _, text := range other {
		op, err := parseOp(text)
		txn.Else, errs = append(txn.Else, op), append(errs, err)
	}
	return errors.Join(errs...)
}

// parseCondition parses FIELD(KEY) RELATION VALUE, exists(KEY), absent(KEY) or ratelimit(BUCKET) FLAGS.
func parseCondition(text string) (flotilla.Condition, error) {
	bad := func(why string) (flotilla.Condition, error) {
		return flotilla.Condition{}, fmt.Errorf("--if %q: %s", text, why)
	}
	field, rest, ok := strings.Cut(text, "(")
	key, rest, quoted, err := cutQuoted(rest)
	if err != nil {
		return bad(err.Error())
	}
	before, rest, closed := strings.Cut(rest, ")")
	if !ok || !closed || quoted && before != "" {
		return bad("expected FIELD(KEY) RELATION VALUE")
	}
	if !quoted {
		key = before
	}
	rest = strings.TrimSpace(rest)
	switch {
	case field == "exists" && rest == "":
		return flotilla.IfExists(key), nil
	case field == "absent" && rest == "":
		return flotilla.IfAbsent(key), nil
	case field == "ratelimit":
		flags, err := limitflags.Parse(strings.Fields(rest))
		if err != nil {
			return bad(err.Error())
		}
		return flotilla.IfRateLimit(key, flags.Limit, flags.Cost), nil
	}
	relation, value, ok := cutRelation(rest)
	if !ok {
		return bad("has no relation: use =, !=, < or >")
	}
	if value, err = unquoted(value); err != nil {
		return bad(err.Error())
	}
	if field == "value" {
		return flotilla.IfValue(key, relation, []byte(value)), nil
	}
	if field == "number" {
		number, err := parseInteger(value)
		if err != nil {
			return bad(err.Error())
		}
		return flotilla.IfNumber(key, relation, number), nil
	}
	number, err := strconv.ParseUint(value, 10, 63)
	if err != nil {
		return bad(fmt.Sprintf("%q is not a number", value))
	}
	switch field {
	case "version":
		return flotilla.IfVersion(key, relation, number), nil
	case "create":
		return flotilla.IfCreateRevision(key, relation, number), nil
	case "mod":
		return flotilla.IfModRevision(key, relation, number), nil
	case "lease":
		return flotilla.IfLease(key, relation, int64(number)), nil
	default:
		return bad(fmt.Sprintf("%q is not a field: use value, number, version, create, mod, lease, exists, absent or ratelimit", field))
	}
}

func cutRelation(text string) (flotilla.Relation, string, bool) {
	for _, r := range []struct {
		sign     string
		relation flotilla.Relation
	}{{"!=", flotilla.NotEqual}, {"=", flotilla.Equal}, {"<", flotilla.Less}, {">", flotilla.Greater}} {
		if value, ok := strings.CutPrefix(text, r.sign); ok {
			return r.relation, strings.TrimSpace(value), true
		}
	}
	return 0, "", false
}

// parseOp parses the value of --then or --else.
func parseOp(text string) (flotilla.Op, error) {
	verb, rest, _ := strings.Cut(strings.TrimSpace(text), " ")
	ttl, rest, err := cutTTL(verb, strings.TrimSpace(rest))
	if err != nil {
		return flotilla.Op{}, fmt.Errorf("operation %q: %w", text, err)
	}
	key, value, hasValue, err := cutWord(rest)
	if err == nil {
		value, err = unquoted(value)
	}
	if err != nil {
		return flotilla.Op{}, fmt.Errorf("operation %q %w", text, err)
	}
	if op, ok, err := parseCall(verb, key, value, ttl); ok || err != nil {
		if err != nil {
			err = fmt.Errorf("operation %q: %w", text, err)
		}
		return op, err
	}
	switch {
	case verb == "get" && key != "" && !hasValue:
		return flotilla.OpGet(key), nil
	case verb == "put" && key != "" && hasValue:
		return flotilla.OpPut(key, []byte(value), &flotilla.PutOptions{TTL: ttl}), nil
	case verb == "delete" && key != "" && !hasValue:
		return flotilla.OpDelete(key, nil), nil
	case verb == "range" && !hasValue:
		return flotilla.OpRange(flotilla.Prefix(key), nil), nil
	default:
		return flotilla.Op{}, fmt.Errorf("invalid operation %q: expected get KEY, put KEY VALUE, delete KEY, range PREFIX, or another operation listed in --help", text)
	}
}

// cutTTL removes a leading "--ttl DURATION" or "--ttl=DURATION" from the arguments of an operation.
func cutTTL(verb, args string) (ttl time.Duration, rest string, err error) {
	if !strings.HasPrefix(args, "--ttl ") && !strings.HasPrefix(args, "--ttl=") {
		return 0, args, nil
	}
	if verb != "put" && verb != "add" {
		return 0, "", errors.New("--ttl applies only to put and add")
	}
	text, rest, _ := strings.Cut(strings.TrimSpace(args[len("--ttl="):]), " ")
	ttl, err = parseTTL(text)
	return ttl, strings.TrimSpace(rest), err
}

// parseCall parses add, and the operations on resources other than keys. ok is false for other verbs.
func parseCall(verb, name, rest string, ttl time.Duration) (op flotilla.Op, ok bool, err error) {
	switch verb {
	case "add":
		delta, err := parseInteger(rest)
		return flotilla.OpAdd(name, delta, &flotilla.AddOptions{TTL: ttl}), true, err
	case "send":
		op = flotilla.OpSend(name, []byte(rest), nil)
	case "ack":
		op = flotilla.OpAckReceipts(name, strings.Fields(rest)...)
	case "release":
		token, err := strconv.ParseUint(rest, 10, 64)
		if err != nil {
			return op, true, fmt.Errorf("invalid fencing token %q", rest)
		}
		op = flotilla.OpReleaseFence(flotilla.Fence{Lock: name, Token: token})
	case "publish":
		op = flotilla.OpPublish(name, []byte(rest), nil)
	case "deregister":
		op = flotilla.OpDeregister(name, rest)
	case "unschedule":
		op = flotilla.OpDeleteSchedule(name)
	case "schedule":
		s := flotilla.Schedule{Name: name}
		var when string
		if s.Queue, rest, _, err = cutWord(rest); err == nil {
			when, rest, _, err = cutWord(rest)
		}
		if err != nil {
			return op, true, err
		}
		s.Body = []byte(rest)
		if at, notMoment := time.Parse(time.RFC3339, when); notMoment == nil {
			s.At = at
		} else if every, notInterval := time.ParseDuration(when); notInterval == nil {
			s.Every = every
		} else {
			s.Cron = when
		}
		op = flotilla.OpPutSchedule(s)
	default:
		return op, false, nil
	}
	return op, true, nil
}

func printTxn(out *output.Printer, result *flotilla.TxnResult) error {
	results := make([]output.Object, len(result.Results))
	var rows [][]string
	for i, r := range result.Results {
		var more [][]string
		results[i], more = formatResult(&r)
		rows = append(rows, more...)
	}
	if out.JSON {
		var limits []output.Object
		for _, limit := range result.RateLimits {
			limits = append(limits, limitflags.JSON(limit))
		}
		return out.PrintJSON(output.Object{{"revision", result.Revision}, {"succeeded", result.Succeeded}, {"results", results}, {"rate_limits?", limits}})
	}
	branch := "else"
	if result.Succeeded {
		branch = "then"
	}
	term.Writef(out.Out, "ran the --%s branch, revision %d\n", branch, result.Revision)
	for i, limit := range result.RateLimits {
		term.Writef(out.Out, "rate limit %d: %s\n", i+1, limitflags.Text(limit))
	}
	if len(rows) == 0 {
		return nil
	}
	return out.PrintTable([]string{"OPERATION", "KEY", "REVISION", "VALUE"}, rows)
}

// formatResult returns an operation's result as JSON and as table rows.
func formatResult(r *flotilla.OpResult) (shown output.Object, rows [][]string) {
	switch {
	case r.Put != nil:
		return output.Object{{"revision", r.Put.Revision}}, [][]string{{"put", "", output.Int(r.Put.Revision), ""}}
	case r.Add != nil:
		return output.Object{{"revision", r.Add.Revision}, {"value", r.Add.Value}}, [][]string{{"add", "", output.Int(r.Add.Revision), output.Int(r.Add.Value)}}
	case r.Delete != nil:
		return output.Object{{"revision", r.Delete.Revision}, {"deleted", r.Delete.Deleted}},
			[][]string{{"delete", "", output.Int(r.Delete.Revision), fmt.Sprint(r.Delete.Deleted, " removed")}}
	case r.Sent != nil:
		return output.Object{{"message", r.Sent.ID}}, [][]string{{"send", "", "", "message " + output.Int(r.Sent.ID)}}
	case r.Published != 0:
		return output.Object{{"version", r.Published}}, [][]string{{"publish", "", "", "version " + output.Int(r.Published)}}
	case r.KV != nil:
		return output.Object{{"kv", keyJSON(r.KV)}}, [][]string{keyRow("get", r.KV)}
	}
	var kvs []output.Object
	for _, kv := range r.KVs {
		kvs, rows = append(kvs, keyJSON(kv)), append(rows, keyRow("range", kv))
	}
	return output.Object{{"kvs?", kvs}}, rows
}

func keyRow(operation string, kv *flotilla.KeyValue) []string {
	return []string{operation, term.Quote(kv.Key), output.Int(kv.ModRevision), term.Quote(kv.Value)}
}

// Words in conditions and operations can be quoted, as in 'put "my key" "x y"'. A quote is special only at the start
// of a word, so it's and {"a": 1} are literal.

var errQuotes = errors.New("has an unclosed quote, or text after a closing quote: in double quotes, use \\\" for a quote and \\\\ for a backslash; single quotes have no escapes")

// cutQuoted removes a quoted word from the start of text, and reports whether it found one.
func cutQuoted(text string) (word, rest string, quoted bool, err error) {
	if text == "" || text[0] != '"' && text[0] != '\'' {
		return "", text, false, nil
	}
	var b strings.Builder
	for i := 1; i < len(text); i++ {
		switch c := text[i]; {
		case c == text[0]:
			return b.String(), text[i+1:], true, nil
		case c == '\\' && text[0] == '"' && i+1 < len(text) && (text[i+1] == '"' || text[i+1] == '\\'):
			i++
			b.WriteByte(text[i])
		default:
			b.WriteByte(c)
		}
	}
	return "", text, true, errQuotes
}

// cutWord removes the first word, which is quoted or ends at a space. more reports whether a space follows it.
func cutWord(text string) (word, rest string, more bool, err error) {
	word, rest, quoted, err := cutQuoted(text)
	if err != nil || !quoted {
		word, rest, more = strings.Cut(text, " ")
		return word, rest, more, err
	}
	after, more := strings.CutPrefix(rest, " ")
	if !more && rest != "" {
		return "", "", false, errQuotes
	}
	return word, after, more, nil
}

// unquoted removes the quotes if text is a single quoted word.
func unquoted(text string) (string, error) {
	word, rest, quoted, err := cutQuoted(strings.TrimSpace(text))
	switch {
	case err != nil || !quoted:
		return text, err
	case rest != "":
		return "", errQuotes
	default:
		return word, nil
	}
}
