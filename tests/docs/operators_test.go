package docs

import "strings"

const (
	// ofNode holds the extra flags that let two nodes run on the same machine.
	ofNode = " --cert-dir certs --listen-etcd localhost:0 "
	// firstNode starts a cluster as cluster.md does, with TLS and a root key. It also defines a function that starts more nodes, and
	// records the process ID of each in a variable with the node's name.
	firstNode = `export FLOTILLA_DATA_SHARDS=1
flotilla cert ca --dir certs
(umask 077; head -c 32 /dev/urandom | base64 > root.key)
serve() {
	[ -e certs/node-$1.crt ] || flotilla cert node $1 --dir certs
	: >$1.log
	flotilla serve --data-dir $1 --root-key-file root.key` + ofNode + `--listen-api localhost:0 --node-name "$@" >$1.log 2>&1 &
	declare -g $1=$!
	until grep -q 'flotilla is ready' $1.log; do kill -0 $! || return; sleep 0.05; done
}
first() { serve n1 --zone a --listen-ops localhost:$OPS --listen-peer localhost:$PEER --listen-raft localhost:$RAFT --credentials-dir credentials --bootstrap --tenant acme "$@"; }
join() { serve "$@" --listen-ops localhost:0 --listen-peer localhost:0 --listen-raft localhost:0 --join localhost:$PEER; }
first
`
	// threeNodes starts three nodes, and waits until each shard has three voters.
	threeNodes = firstNode + `join n2 --zone b
join n3 --zone c
FLOTILLA_OPS_URL=https://localhost:$OPS FLOTILLA_CA_FILE=certs/ca.crt flotilla node ok-to-stop n1 --wait 5m
`
	// asOperator is the shell setup from operations.md, which other pages assume.
	asOperator = "export FLOTILLA_OPS_URL=https://localhost:$OPS FLOTILLA_CA_FILE=certs/ca.crt FLOTILLA_OPERATOR_TOKEN=$(cat credentials/operator.token)\n"
	// withProvider starts a dev node and an OpenID provider. A script plays the browser, and signs in as ann.
	withProvider = `dev() { flotilla dev --listen-etcd 127.0.0.1:0 "$@"; }
provider() { tail -f /dev/null | node "$REPOSITORY/tests/sso/provider.js" "$@" | { read -r url; echo $url >issuer; echo $url; cat; }; }
dev --data-dir first --allow-private-issuers --listen-api 127.0.0.1:$PEER --listen-ops 127.0.0.1:$OPS >dev.log 2>&1 &
until grep -qs 'Press Ctrl-C' dev.log; do kill -0 $!; sleep 0.05; done
provider http://127.0.0.1:$PEER/sso/tenants/dev/callback http://127.0.0.1:$OPS/sso/operators/callback >provider.log 2>&1 &
until test -s issuer; do kill -0 $!; sleep 0.05; done
curl $(cat issuer)/control --data '{"accounts": {"ann": {"groups": ["platform", "sre"]}}}'
echo secret >secret.txt
cat >browser <<'END'
#!/bin/sh
exec >>browser.log 2>&1
cookies=$(mktemp -p .)
form=$(curl --location --cookie-jar $cookies --output /dev/null --write-out '%{url_effective}' "$1")
curl --location --cookie $cookies --data user=ann "$form" || kill $PPID
END
chmod +x browser; export BROWSER=$PWD/browser
`
	// asTenant makes the CLI use the API key that the first node has written.
	asTenant = `export FLOTILLA_API_URL=$(grep '"api_url"' credentials/tenant-*.json | cut -d'"' -f4) FLOTILLA_API_KEY=$(grep '"api_key"' credentials/tenant-*.json | cut -d'"' -f4)
`
)

// joining returns the replacements that run a page's command to join a node on this machine, followed by more.
func joining(name string, more ...string) []string {
	return append([]string{
		"/var/lib/flotilla --cert-dir certs", name + " --listen-ops localhost:0 --cert-dir certs", "n1.example.com:7701", "localhost:$PEER",
		":7700", "localhost:0", ":2379", "localhost:0", ":7701", "localhost:0", ":7702", "localhost:0",
	}, more...)
}

// operators has the readers of the pages in docs/operate.
var operators = map[string]reader{
	"backup.md": {
		has: "export FLOTILLA_OPS_URL=$OPS; flotilla tenant create acme; flotilla namespace create --tenant acme live\n" +
			"fl() { curl -H \"Authorization: Bearer $(flotilla key create --tenant acme)\" \"$@\"; }; fl -X PUT --data hello $API/v1/ns/live/kv/greeting\n",
		names: []string{
			"'s3://ships/backups?region=eu-west-1'", "own", " --backup-encrypt-to age1...",
			" --node-name own --data-dir own-node --bootstrap --listen-api 127.0.0.1:0 --listen-etcd 127.0.0.1:0 --listen-ops 127.0.0.1:0 --listen-peer 127.0.0.1:0 --listen-raft 127.0.0.1:0",
		},
		goOn:   map[string]goesOn{"serve --backup-to": {shows: "flotilla is ready"}},
		leaves: map[string]string{"s3://vault": "it needs an S3 bucket with Object Lock, so make test-minio runs it"},
	},
	"certificates.md": {
		alone: true, has: firstNode + asOperator + "flotilla cert node n3 --dir certs\n",
		shows: map[string]string{"cert renew": "node-n1.crt", "cert list": "(?i)revoked"},
	},
	"checking.md": {
		takesLong: map[string]string{
			"flotilla verify": "flotilla verify --only keys --duration 1s --patience 5m", "flotilla bench": "flotilla bench --duration 200ms --keys 150 --callers 4",
			"debug bundle": "flotilla debug bundle --cpu-profile 0",
		},
	},
	"cluster.md": {
		alone: true,
		// The page runs each node on its own machine. The test uses loopback addresses instead.
		names: []string{
			"flotilla serve --join n1.example.com:7701,n2.example.com:7701,n3.example.com:7701 --bootstrap-expect 3 ...",
			`printf '%s\n' $OPS $PEER $RAFT | xargs -P 3 -I PORT flotilla serve --join 127.0.0.1:$OPS,127.0.0.1:$PEER,127.0.0.1:$RAFT --bootstrap-expect 3 ` +
				"--node-name nPORT --data-dir nPORT --listen-peer 127.0.0.1:PORT --listen-raft 127.0.0.1:0 --listen-api 127.0.0.1:0 --listen-etcd 127.0.0.1:0 --listen-ops 127.0.0.1:0",
			"scp -p ~/.config", "cp -p $XDG_CONFIG_HOME", "n2.example.com:.config/flotilla/", ".",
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
			"--node-name n1":     {shows: "flotilla is ready", through: "kv get"},
			"--node-name n2":     {shows: "flotilla is ready", through: "kv get"},
			"--node-name n3":     {shows: "flotilla is ready", through: "kv get"},
			"--bootstrap-expect": {shows: "(?s)(flotilla is ready.*){3}"},
		},
		shows: map[string]string{"node list": "n3", "kv get": "hello"},
	},
	"load-balancers.md": {
		alone: true,
		names: []string{"...", "--data-dir n1 --bootstrap --listen-api 127.0.0.1:0 --listen-etcd 127.0.0.1:0 --listen-ops 127.0.0.1:$OPS --listen-peer 127.0.0.1:$PEER --listen-raft 127.0.0.1:$RAFT"},
		goOn:  map[string]goesOn{"flotilla serve": {shows: "flotilla is ready"}},
	},
	"master-keys.md": {
		// A cluster creates a master key on first use. The old key was replaced less than 20 minutes ago, so the test needs --force.
		has:   "flotilla key create --aws; old=$(flotilla master-key list | awk '/ aws / {print $1}')\n",
		names: []string{"5f0c2a9be1d47c36", "$old --force"},
		shows: map[string]string{"master-key list": "root key: none"},
	},
	"monitoring.md": {
		alone: true, has: firstNode + "join n2 --zone b\n" + asOperator + asTenant,
		names: []string{"localhost:7703", "localhost:$OPS"},
	},
	"namespaces.md": {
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
		names: []string{"--at 3m", "--revision 1", "--at 2h", "--at 1ms"}, // the namespace did not exist that long ago
		shows: map[string]string{"# prod: served": `prod .* served by https://west`, "# rehearsal: asleep": `rehearsal .* asleep`},
	},
	"operations.md": {
		alone: true, has: threeNodes,
		names: joining("n4", "localhost:7703", "localhost:$OPS", "n4.example.com,10.0.0.4,", "127.0.0.1,",
			"sudo systemctl restart flotilla", "kill $n1; wait $n1; first",
			"ssh n3.example.com sudo systemctl disable --now flotilla", "kill $n3; wait $n3"),
		goOn:  map[string]goesOn{"--node-name n4": {shows: "flotilla is ready", through: "cert revoke"}},
		shows: map[string]string{"node list": "n3"},
	},
	"placement.md": {
		// The fourth node joins while placement is paused, so it has no replica yet.
		alone: true,
		has: strings.Replace(threeNodes, "SHARDS=1", "SHARDS=2", 1) + asOperator + "flotilla namespace create --tenant acme live\n" +
			"flotilla placement pause; join n4 --zone c\n",
		names: []string{"acme/live 7", "acme/live 2", " 7", " 2"},
		goOn:  map[string]goesOn{"status --watch": {shows: "LEADS"}},
	},
	"regions.md": {
		alone: true,
		has: strings.Replace(firstNode, "\nfirst\n", "\nfirst --region us-east\n", 1) + "join n3 --region us-central --zone a\n" +
			"flotilla cert node n2 --dir certs\n" + asOperator,
		names: joining("n2"),
		goOn:  map[string]goesOn{"--node-name n2": {shows: "flotilla is ready", through: "kill=us-east"}},
		shows: map[string]string{"kill=r1": "3 regions", "kill=us-east": "2 regions"},
	},
	"restore.md": {
		// The old cluster is backed up, and then lost with its disk.
		alone: true,
		has: firstNode + asOperator + `flotilla namespace create --tenant acme live
flotilla backup create --all backups; between=$(date -u +%FT%T.%NZ); flotilla backup create --all backups
kill -KILL $n1; wait $n1 || true; rm -r n1; unset FLOTILLA_OPERATOR_TOKEN
`,
		names: joining("n1", "localhost:7703", "localhost:$OPS", "--bootstrap", "--bootstrap --listen-ops localhost:$OPS", "--at 40m", "--at 1ms", "--at 2h", "--at $between"),
		goOn:  map[string]goesOn{"flotilla serve": {shows: "flotilla is ready", through: "backup fork"}},
		shows: map[string]string{"tenant list": `acme .*active`},
	},
	"runbooks.md": {alone: true, has: firstNode, names: []string{"localhost:7703", "localhost:$OPS"}},
	"sso.md": {
		alone: true, has: withProvider,
		names: []string{
			"https://id.example.com", "$(cat issuer)", "ISSUER", "$(cat issuer)", "flotilla-ops", "flotilla",
			// The page goes on as the administrator, and not as the person who has signed in.
			"acme --api-url https://kv.example.com", "dev --context first --api-url http://127.0.0.1:$PEER && flotilla context use dev",
			"https://ops.example.com", "http://127.0.0.1:$OPS && flotilla context use dev",
			"flotilla dev", "dev --listen-api 127.0.0.1:$RAFT --listen-ops 127.0.0.1:0",
			"npm ci --prefix tests/sso && node tests/sso/provider.js http://127.0.0.1:7700", "provider http://127.0.0.1:$RAFT", // make has run npm
		},
		goOn: map[string]goesOn{
			"flotilla dev": {shows: "Press Ctrl-C", through: "flotilla login"}, "provider.js": {shows: `http://127\.0\.0\.1:\d+\n`, through: "flotilla login"},
		},
		shows: map[string]string{
			"sso get": "/sso/tenants/dev/callback", "login": "signed in as ann@example.com", "session list": "ann@example.com",
		},
	},
	"tenancy.md": {
		alone: true,
		has: strings.Replace(firstNode, "--tenant acme", "--tenant own", 1) + asOperator + asTenant + `flotilla tenant create gone; flotilla tenant delete gone --grace 0
until flotilla tenant list --removed | grep -q gone; do :; done
flotilla namespace create staging; flotilla kv put --namespace staging greeting hello
flotilla key create --description certified --allow read:staging; certified=$(flotilla key list | awk '/certified/ {print $1}')
`,
		names: []string{
			"sudo flotilla", "flotilla", "/var/lib/flotilla", "n1", "sudo cat", "cat", "--role owner", "--role owner | tee eve", "=flo_eve_...", "=$(cat eve)",
			"--number 17", "--number $(flotilla tenant list --removed | awk '/gone/ {print $1}')",
			"client kvu2hbl4ykk5xtsq --tenant acme", "client $certified --tenant own", "client-kvu2hbl4ykk5xtsq", "client-$certified", "https://n1.example.com:7700", "$FLOTILLA_API_URL",
			"kvu2hbl4ykk5xtsq", "$(flotilla key list | awk '/billing/ {print $1; exit}')",
		},
		shows: map[string]string{"curl --cert": "hello"},
	},
	"troubleshooting.md": {
		alone: true, has: threeNodes + "kill $n1 $n2 $n3; wait $n1 $n2 $n3\n",
		names: []string{"/var/lib/flotilla             #", "n1 --yes #", "/var/lib/flotilla", "n1"}, // without a terminal, there is no prompt
		shows: map[string]string{"--dry-run": `1 \(system\) +\d+ +\d+`},
	},
	"upgrades.md": {shows: map[string]string{"upgrade status": "testing the new version"}},
}
