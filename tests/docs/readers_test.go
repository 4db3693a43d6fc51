package docs

import "strings"

// A reader describes how to run the commands on a page of the manual: the setup that the page assumes, and the values of its
// placeholders.
type reader struct {
	// flags are extra flags for the dev node.
	flags []string
	// alone is set if the page starts its own nodes.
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
	// ofNode holds the extra flags that let two nodes run on the same machine.
	ofNode = " --cert-dir certs --listen-etcd localhost:0 "
	// twoNodes starts the TLS cluster that the operator pages assume. $nodes holds its process IDs.
	twoNodes = `flotilla cert ca --dir certs
serve() {
	flotilla cert node $1 --dir certs
	flotilla serve --data-dir $1` + ofNode + `--listen-api localhost:0 --listen-raft localhost:0 --node-name "$@" >$1.log 2>&1 &
	nodes="$nodes $!"
	until grep -qs 'flotilla is ready' $1.log; do kill -0 $!; sleep 0.05; done
}
serve n1 --zone a --listen-ops localhost:$OPS --listen-peer localhost:$PEER --bootstrap --tenant acme
serve n2 --zone b --listen-ops localhost:0 --listen-peer localhost:0 --join localhost:$PEER
`
	// needsProvider is the reason for skipping the single sign-on commands.
	needsProvider = "it needs an OpenID provider, so tests/sso runs it"
	// waits is the text of a script that runs until it is stopped.
	waits = `echo "at work"; exec sleep 600`
)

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
	"sso.md": {
		shows: map[string]string{"sso get": "/sso/tenants/dev/callback"},
		leaves: map[string]string{
			"sso set": needsProvider, "role set": needsProvider, "login": needsProvider, "session revoke": needsProvider, "provider.js": needsProvider,
			"flotilla dev": "the test has already started a node", "sso offboard": needsProvider,
		},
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
	"backup.md": {
		has: "export FLOTILLA_OPS_URL=$OPS; flotilla tenant create acme; flotilla namespace create --tenant acme live\n" +
			"fl() { curl -H \"Authorization: Bearer $(flotilla key create --tenant acme)\" \"$@\"; }; fl -X PUT --data hello $API/v1/ns/live/kv/greeting\n",
		names: []string{
			"'s3://ships/backups?region=eu-west-1'", "own", " --backup-encrypt-to age1...",
			" --node-name own --data-dir own-node --bootstrap --listen-api 127.0.0.1:0 --listen-etcd 127.0.0.1:0 --listen-ops 127.0.0.1:0 --listen-peer 127.0.0.1:0 --listen-raft 127.0.0.1:0",
		},
		goOn:   map[string]goesOn{"serve --backup-to": {shows: "flotilla is ready"}},
		leaves: map[string]string{"--at 2h": "the namespace did not exist that long ago", "--at 40m": "the namespace did not exist that long ago"},
	},
	"control-planes.md": {
		alone: true,
		has: `serve() {
	flotilla serve --node-name $1 --data-dir $1 --bootstrap --listen-ops 127.0.0.1:$2 --listen-api 127.0.0.1:0 --listen-etcd 127.0.0.1:0 --listen-peer 127.0.0.1:0 --listen-raft 127.0.0.1:0 >$1.log 2>&1 &
	until grep -qs 'flotilla is ready' $1.log; do kill -0 $!; sleep 0.05; done
}
serve east $OPS; serve west $PEER
export FLOTILLA_OPS_URL=http://127.0.0.1:$OPS FLOTILLA_OPERATOR_TOKEN=$(cat east/operator.token)
flotilla context set west --api-url http://127.0.0.1:$PEER --ops-url http://127.0.0.1:$PEER --operator-token-file $PWD/west/operator.token
flotilla tenant create acme; flotilla namespace create --tenant acme prod; flotilla cert ca --dir etcd-certs
`,
		names:  []string{"--at 3m", "--revision 1", "--at 2h", "--at 1ms"}, // the namespace did not exist that long ago
		shows:  map[string]string{"# prod: served": `prod .* served by https://west`, "# rehearsal: asleep": `rehearsal .* asleep`},
		leaves: map[string]string{"s3://vault": "it needs an S3 bucket with Object Lock"},
	},
	"cli.md": {
		has:   "flotilla namespace create shop; echo $KEY > ~/production.key; flotilla kv put greeting hello -n shop\n",
		names: []string{"https://kv.example.com", "$API", "listen_api: 127.0.0.1:7700", "listen_api: 127.0.0.1:0", "serve --config", "serve --listen-etcd 127.0.0.1:0 --listen-ops 127.0.0.1:0 --listen-peer 127.0.0.1:0 --listen-raft 127.0.0.1:0 --config"},
		goOn:  map[string]goesOn{"serve --config": {shows: "flotilla is ready"}},
	},
	"master-keys.md": {shows: map[string]string{"master-key list": "root key: none"}},
	"cluster.md": {
		alone: true,
		// The page runs each node on its own machine. The test uses loopback addresses instead.
		names: []string{
			"n1.example.com,", "", "n2.example.com,", "", "n3.example.com,", "", "10.0.0.1", "127.0.0.1", "10.0.0.2", "127.0.0.1", "10.0.0.3", "127.0.0.1",
			"/var/lib/flotilla --cert-dir certs --zone a", "a --zone a --listen-ops localhost:$OPS" + ofNode,
			"/var/lib/flotilla --cert-dir certs --zone b", "b --zone b --listen-ops localhost:0" + ofNode,
			"/var/lib/flotilla --cert-dir certs --zone c", "c --zone c --listen-ops localhost:0" + ofNode,
			":2379", "localhost:0",
			":7700", "localhost:0", ":7701 --listen-raft :7702 --bootstrap", " localhost:$PEER --listen-raft localhost:0 --bootstrap", ":7701", "localhost:0", ":7702", "localhost:0",
			"n1.example.com:7701", "localhost:$PEER", "localhost:7703", "localhost:$OPS",
			"https://localhost:7700", `$(grep '"api_url"' credentials/tenant-acme.json | cut -d'"' -f4)`, "flk_...", `$(grep '"api_key"' credentials/tenant-acme.json | cut -d'"' -f4)`,
		},
		goOn: map[string]goesOn{
			"--node-name n1": {shows: "flotilla is ready", through: "kv get"},
			"--node-name n2": {shows: "flotilla is ready", through: "kv get"},
			"--node-name n3": {shows: "flotilla is ready", through: "kv get"},
		},
		shows: map[string]string{"node list": "n3", "kv get": "hello"},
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
	"monitoring.md": {
		alone: true, names: []string{"localhost:7703", "localhost:$OPS"},
		has:    twoNodes + "export FLOTILLA_OPS_URL=https://localhost:$OPS FLOTILLA_CA_FILE=certs/ca.crt FLOTILLA_OPERATOR_TOKEN_FILE=n1/operator.token\n",
		leaves: map[string]string{"top --own": "the reader is an operator, so the console's tests run it"},
	},
	"operations.md": {
		alone: true, has: twoNodes,
		names: []string{
			"localhost:7703", "localhost:$OPS", "credentials/operator", "n1/operator", "explain 7", "explain 1",
			"placement move-namespace", "namespace create --tenant acme live; flotilla placement move-namespace",
		},
		goOn: map[string]goesOn{"status --watch": {shows: "LEADS"}},
		leaves: map[string]string{
			"...": "it is only a fragment of a command", "placement drain": "two nodes are too few", "move-replica": "two nodes are too few",
			"placement replicas": "two nodes are too few", "transfer-leader": "two nodes are too few",
		},
	},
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
	"regions.md": {
		alone: true,
		has: strings.NewReplacer("serve n2 --zone b", "serve n3 --region us-central --zone a", "serve n1", "serve n1 --region us-east").Replace(twoNodes) +
			"flotilla cert node n2 --dir certs\n" +
			"export FLOTILLA_OPS_URL=https://localhost:$OPS FLOTILLA_CA_FILE=certs/ca.crt FLOTILLA_OPERATOR_TOKEN_FILE=n1/operator.token\n",
		names: []string{
			"/var/lib/flotilla --cert-dir certs", "n2 --listen-ops localhost:0" + ofNode,
			"n1.example.com:7701", "localhost:$PEER", ":7700", "localhost:0", ":7701", "localhost:0", ":7702", "localhost:0",
		},
		goOn:  map[string]goesOn{"--node-name n2": {shows: "flotilla is ready", through: "kill=us-east"}},
		shows: map[string]string{"kill=r1": "3 regions", "kill=us-east": "2 regions"},
	},
	"runbooks.md": {alone: true, has: twoNodes, names: []string{"localhost:7703", "localhost:$OPS", "credentials/operator", "n1/operator"}},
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
	"tenancy.md": {
		has: "export FLOTILLA_OPS_URL=$OPS; FLOTILLA_API_URL=$API\n" +
			"flotilla tenant create gone; flotilla tenant delete gone --grace 0; until flotilla tenant list --removed | grep -q gone; do :; done; flotilla cert ca --dir certs\n",
		leaves: map[string]string{"curl --cert": "this node has no certificate"},
		names: []string{
			"sudo cat credentials/", "cat flotilla-data/", "--role owner", "--role owner | tee eve", "=flo_eve_...", "=$(cat eve)",
			"--number 17", "--number $(flotilla tenant list --removed | awk '/gone/ {print $1}')", "kvu2hbl4ykk5xtsq", "$(flotilla key list | awk '/billing/ {print $1; exit}')",
		},
	},
	"transactions.md": {},
	"troubleshooting.md": {
		alone: true, has: "export FLOTILLA_DATA_SHARDS=1\n" + twoNodes + `serve n3 --zone c --listen-ops localhost:0 --listen-peer localhost:0 --join localhost:$PEER
FLOTILLA_OPS_URL=https://localhost:$OPS FLOTILLA_CA_FILE=certs/ca.crt flotilla node ok-to-stop n1 --wait 2m
kill $nodes; wait $nodes
`,
		names:  []string{"/var/lib/flotilla", "n1"},
		shows:  map[string]string{"--dry-run": `1 \(system\) +\d+ +\d+`},
		leaves: map[string]string{"prompts, then recovers": "it needs a terminal; tests/chaos recovers with --yes"},
	},
	"workgroups.md": {has: plain + `fl --json '{"id": "7", "ttl": "600s"}' $API/flotilla.v1.LeaseService/GrantLease
fl --json '{"name": "indexers", "worker": "host-1", "lease": "7", "partitions": 32}' $API/flotilla.v1.WorkGroupService/JoinWorkGroup` + "\n"},
}
