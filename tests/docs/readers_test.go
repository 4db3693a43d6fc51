package docs

// A reader describes how to run the commands on a page of the manual: the setup that the page assumes, and the values of its
// placeholders.
type reader struct {
	// flags are extra flags for the dev node.
	flags []string
	// alone is set if the page starts its own nodes. $OPS, $PEER and $RAFT are then free ports.
	alone bool
	// etcdctl is set if the page needs etcdctl.
	etcdctl bool
	// etcd is set if the page needs an etcd server to migrate from. The server runs at $ETCD.
	etcd bool
	// receiver is set if the page needs an HTTP server that responds with 200. The server runs at $RECEIVER.
	receiver bool
	// installs is set if the page installs the published module. The test serves this working tree as that module.
	installs bool
	// This setup script creates the files, programs and keys that the page assumes.
	has string
	// names holds pairs of strings: a text in the page, followed by its replacement.
	names []string
	// goOn lists the long-running commands, each keyed by a substring of the command.
	goOn map[string]goesOn
	// shows maps a substring of a command to a regular expression for its output.
	shows map[string]string
	// leaves maps a substring of a skipped command to the reason for skipping it.
	leaves map[string]string
	// takesLong maps a substring of a slow command to a replacement, which is used unless slow tests are enabled. An empty
	// replacement skips the command.
	takesLong map[string]string
}

// goesOn describes how to check a long-running command.
type goesOn struct {
	// The optional field "then" holds a command that is run repeatedly until the long-running command prints the expected output.
	then string
	// shows is a regular expression that the output must eventually match.
	shows string
	// If the field "through" is set, the command keeps running until a later command that contains the field's text has finished.
	through string
}

// program returns a command that creates an executable script in the current directory.
func program(name, does string) string {
	return "printf '#!/bin/sh\\n%s\\n' '" + does + "' > " + name + "; chmod +x " + name + "\n"
}

const (
	limits = "printf 'orders_max: 1000\\n' > limits.yaml\n"
	// plain is the shell setup from docs/use/http.md, which other pages assume.
	plain = "FLOTILLA=$API; alias fl='curl -H @flotilla-data/auth.header'\n"
	// waits is the text of a script that runs until it is stopped.
	waits = `echo "at work"; exec sleep 600`
)

// readers covers all pages except those in docs/operate, which are in operators.
var readers = map[string]reader{
	"README.md": {
		etcdctl: true,
		shows:   map[string]string{"etcdctl get": "hello", "queue receive": "hello", "kv txn": `(?s)put.*send`},
		leaves:  map[string]string{"go install ./ops": "the test has already built the binary", "flotilla dev": "the test has already started a node", "make test": "it would run the tests recursively"},
	},
	"quickstart.md": {
		etcdctl: true,
		goOn: map[string]goesOn{
			"kv watch":   {then: "flotilla kv put great again", shows: "great"},
			"watch=true": {then: "flotilla kv put great again", shows: "great"},
		},
		leaves: map[string]string{"go install ./ops": "the test has already built the binary", "flotilla dev": "the test has already started a node"},
	},
	"sdks.md": {
		installs: true,
		names:    []string{"flk_...", "$KEY"},
		goOn:     map[string]goesOn{"go run .": {shows: `greeting is "hello from Go"`}},
		shows:    map[string]string{"--version": `^flotilla v0\.0\.0-\d{14}-[0-9a-f]{12} go`},
		// With -n, Go resolves the module and its dependencies without compiling them.
		takesLong: map[string]string{"flotilla@latest": "go install -n " + published + "/ops/cmd/flotilla@latest 2>built", "--version": ""},
	},
	"account.md": {
		names: []string{"198.51.100.4", "127.0.0.1"},
		shows: map[string]string{"--action APIKey": `only from 203.0.113.0/24`},
	},
	"cli.md": {
		has:   "flotilla namespace create shop; echo $KEY > ~/production.key; flotilla kv put greeting hello -n shop\n",
		names: []string{"https://kv.example.com", "$API", "listen_api: 127.0.0.1:7700", "listen_api: 127.0.0.1:0", "serve --config", "serve --listen-etcd 127.0.0.1:0 --listen-ops 127.0.0.1:0 --listen-peer 127.0.0.1:0 --listen-raft 127.0.0.1:0 --config"},
		goOn:  map[string]goesOn{"serve --config": {shows: "flotilla is ready"}},
	},
	"config.md": {
		has: limits + `export EDITOR='sed -i s/1000/1500/'
printf '{"properties": {"orders_max": {"type": "integer", "maximum": 1000}}}' > limits.schema.json; printf 'orders_max: 2000\n' > wrong.yaml` + "\n" +
			program("orders", `echo "at most $ORDERS_MAX"; [ $# = 0 ] || cat "$2"; exec sleep 600`),
		goOn: map[string]goesOn{"run limits -- ./orders": {shows: `at most \d+`}, "run limits --as-file": {shows: `orders_max: \d+`}},
	},
	"console.md": {shows: map[string]string{"operator console": `^http://\S+/console/#token=ey`}},
	"etcd.md":    {etcdctl: true},
	"from-etcd.md": {
		etcdctl: true, etcd: true,
		has: "for key in a b c; do etcdctl --endpoints $ETCD put $key 1; done\n" +
			"etcdctl --endpoints $ETCD put leased 1 --lease=$(etcdctl --endpoints $ETCD lease grant 600 | awk '{print $2}')\n" +
			"export FLOTILLA_API_URL=$API FLOTILLA_API_KEY=$(flotilla tenant create acme)\n",
		names: []string{"http://10.0.0.5:2379", "$ETCD"},
		goOn: map[string]goesOn{
			"--overwrite": {then: "etcdctl --endpoints $ETCD put a 2", shows: "follows it", through: "etcd compare"},
			"--back":      {shows: "follows it"},
		},
	},
	"http.md": {
		has: plain + program("hold", waits) + "echo $KEY > key; flotilla lock reports -- ./hold >held & until grep -q work held; do :; done\n" +
			"for key in a b c; do flotilla kv put config/$key 1; done; cursor=$(fl \"$FLOTILLA/v1/kv?limit=2\" | sed 's/.*\"cursor\":\"\\([^\"]*\\)\".*/\\1/')\n",
		names:  []string{"reports:7", "reports:1"},
		shows:  map[string]string{"$token/renew": `"ttl_seconds":30`, "format=json": `^\{"orders_max":1000\}`},
		goOn:   map[string]goesOn{"watch=true": {then: "flotilla kv put config/a 1", shows: `"key":"config/a"`}},
		leaves: map[string]string{"flotilla dev --allow": "the test has already started a node", "...": "it is only a fragment of a command"},
	},
	"incidents.md": {
		has: `flotilla queue set imports --job-retention 1d --deliveries-max 1 --dead-letter-queue dead --visibility 1h
flotilla queue send imports broken.csv --group acme > number
flotilla queue nack imports $(flotilla queue receive imports -o json | sed 's/.*"receipt":"\([^"]*\)".*/\1/')
flotilla queue send imports large.csv --group acme`,
		names: []string{"imports 17", "imports $(cat number)"},
		shows: map[string]string{
			"queue get": "failing over", "largest backlogs": `acme +1 +0`, "--overridden": `2 in flight, 0\.5/s +paused`,
			"job list": `acme +broken\.csv`, "job get": `arguments +broken\.csv`, "redrive": "1 redriven",
		},
	},
	"jobs.md": {
		has:   plain,
		goOn:  map[string]goesOn{"queue consume": {through: "monthly --wait"}},
		shows: map[string]string{"monthly --wait": `(?m)^ *7\s*$`, "job list": "done", "job get": "delayed"},
	},
	"keys.md": {
		has:   plain + "flotilla kv put greeting hello\n", // as in the README
		shows: map[string]string{"--revision 3": "^blue$", "range --prefix": `config/color +4 +2 +green`},
	},
	"languages.md": {},
	"locks.md": {
		has: program("make-report", waits) + program("backup", "true") + program("scheduler", waits),
		goOn: map[string]goesOn{
			"-- ./make-report            #": {shows: "at work", through: "lock get"},
			"election campaign":             {shows: "at work", through: "election observe"},
			"election observe":              {shows: `\d+ \w+`},
		},
	},
	"kubernetes.md": {has: "export FLOTILLA_OPS_URL=$OPS\n"},
	"push.md": {
		receiver: true,
		has:      "export APP_TOKEN='Bearer example'\n",
		names:    []string{"https://app.example.com", "$RECEIVER", "http://localhost:3000", "$RECEIVER"},
		shows:    map[string]string{"push test": "acknowledged", "schedule put": `only once:\nnext at`, "push list": `mails +paused`},
		goOn:     map[string]goesOn{"queue forward": {then: "flotilla queue send mails hello", shows: "acknowledged: HTTP 200"}},
	},
	"queues.md": {
		has: plain + program("send-mail", "cat") + "printf 'a\\tb\\n' > jobs.tsv\nflotilla queue send reminders x --delay 1h > number\n",
		names: []string{
			"nack mails 1f-0-k3v9x2", `nack mails $(flotilla queue send mails x >sent; flotilla queue receive mails -o json | sed 's/.*"receipt":"\([^"]*\)".*/\1/')`,
			"reminders 17", "reminders $(cat number)",
			"delay=10s", "delay=1s", `wait=60s"`, `wait=60s" | tee received`, "1f-0-k3v9x2", "$(tr -d '\\r' <received | sed -n 's/^Flotilla-Receipt: //Ip')",
		},
		goOn: map[string]goesOn{"queue consume": {shows: "."}, "queue stats": {shows: "jobs|."}},
	},
	"rate-limits.md": {has: plain, shows: map[string]string{"-X POST": `"allowed":true,"remaining":9,`, "kv txn": "--then branch"}},
	"schedules.md": {
		has:  program("make-report", "cat"),
		goOn: map[string]goesOn{"queue consume": {shows: "all"}},
	},
	"triggers.md": {
		receiver: true,
		names:    []string{"https://app.example.com", "$RECEIVER"},
		shows:    map[string]string{"trigger list": `index +users/ +reindex +active`},
		goOn:     map[string]goesOn{"queue consume": {shows: `"value":"Ada"`}},
	},
	"services.md": {
		has: program("orders", waits),
		// Unlike a person typing, the test has to wait for the server to start.
		names: []string{
			"127.0.0.1:8053 &", "127.0.0.1:8053 & until (exec 3<>/dev/tcp/127.0.0.1/8053) 2>/dev/null; do :; done",
			"orders 7", `orders "$(flotilla service resolve orders | awk 'NR == 2 { print $1 }')"`,
		},
		goOn: map[string]goesOn{
			"service register": {shows: "at work", through: "service set orders"},
			"service watch":    {shows: "8080"},
		},
	},
	"sqs.md": {
		leaves: map[string]string{
			"flotilla dev": "the test has already started a node", "aws --endpoint-url": "tests/sqs makes these calls with the AWS SDK",
			"cat ca.crt": "it would change this machine's CA bundle",
		},
	},
	"templates.md": {
		has: limits + program("orders", waits) + `PATH=$PATH:/usr/sbin; flotilla config publish limits limits.yaml; flotilla kv put motd hello
flotilla service register orders --address 127.0.0.1 --port 8080 -- ./orders >registered 2>&1 &
until flotilla service resolve orders | grep -q 8080; do kill -0 $!; sleep 0.05; done` + "\n",
		// The proxies do not run here. tests/e2e runs them with these templates.
		names: []string{"'nginx -t && nginx -s reload'", "true"},
		goOn: map[string]goesOn{
			"--signal USR2": {shows: "wrote haproxy.cfg|haproxy: .*not found"}, "orders.conf --reload": {shows: "reloaded for orders.conf"},
			"--templates templates.yaml": {shows: "wrote summary.txt"},
		},
		shows: map[string]string{"--dry-run": `hello\n.*1000.*\n.*127.0.0.1:8080`},
	},
	"transactions.md": {},
	"workgroups.md": {has: plain + `fl --json '{"id": "7", "ttl": "600s"}' $API/flotilla.v1.LeaseService/GrantLease
fl --json '{"name": "indexers", "worker": "host-1", "lease": "7", "partitions": 32}' $API/flotilla.v1.WorkGroupService/JoinWorkGroup` + "\n"},
}
