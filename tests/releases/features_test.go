package releases

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/flotillakv/flotilla/tests/fakeidp"
)

// longTTL is a duration that outlasts the recording and the tests.
const longTTL = "{seconds: 3600}"

// user stores the data of one tenant.
type user struct {
	caller
	name  string
	lease string
}

// useEveryFeature creates a tenant with the given name, and stores something with each feature that the release has.
func (r *recorder) useEveryFeature(name string) *user {
	u := &user{caller: r.newTenant(name, `description: "a tenant" plan: "standard" weight: 3 limits {keys_max: 5000 requests_per_second: 5000}`), name: name}
	for _, feature := range []struct {
		level uint32
		use   func()
	}{
		{3, u.keys},
		{3, u.leases},
		{3, u.namespaces},
		{3, u.credentials},
		{3, u.otherTenants},
		{8, u.locks},
		{8, u.queues},
		{8, u.schedules},
		{8, u.services},
		{8, u.configuration},
		{8, u.workGroups},
		{8, u.origins},
		{8, u.moveAndFork},
		{9, u.counters},
		{9, u.uniqueMessages},
		{9, u.sqs},
		{9, u.etcdUser},
		{9, u.sleepAndRewind},
		{10, u.push},
		{10, u.signIn},
		{10, u.protection},
		{11, u.keysWithTTL},
		{11, u.regions},
		{12, u.jobs},
		{12, u.triggers},
		{12, u.rateLimits},
		{12, u.keyLimits},
		{12, u.revocationAndRotation},
		{13, u.narrowPermissions},
		{13, u.pausesAndGroups},
		{13, u.timeLimits},
		{3, u.auditAndUsage},
	} {
		if r.Level >= feature.level {
			feature.use()
		}
	}
	return u
}

func (r *recorder) newTenant(name, settings string) caller {
	created := r.admin().call("AdminService/CreateTenants", `tenants {name: %q %s}`, name, settings)
	return r.tenant(created.field("results", 0, "secret"))
}

func (u *user) keys() {
	first := u.call("KVService/Put", `key: "compacted" value: "1"`).field("revision")
	kept := u.call("KVService/Put", `key: "plain" value: "old"`).field("revision")
	u.call("KVService/Compact", `revision: %s`, kept)
	u.call("KVService/Put", `key: "plain" value: "new"`)
	u.call("KVService/Put", `key: "\x00\xff" value: "\xfe\x00"`)
	u.call("KVService/Put", `key: "empty"`)
	u.call("KVService/Put", `key: "large" value: %q`, strings.Repeat("a value that is stored apart from its key. ", 200))
	deleted := u.call("KVService/Put", `key: "deleted" value: "1"`).field("revision")
	u.call("KVService/Delete", `key: "deleted"`)
	u.call("KVService/Txn", `compare {key: "plain" relation: RELATION_EQUAL value: "new"}
		success {put {key: "txn/1" value: "1"}} success {put {key: "txn/2" value: "2"}} failure {put {key: "never"}}`)
	const once = `key: "once" value: "1" request_id: "the-request"`
	u.call("KVService/Put", once)

	u.read("KVService/Put", once).Needs = requestIDs
	u.read("KVService/Range", `keys {}`)
	u.read("KVService/Get", `key: "plain" revision: %s`, kept)
	u.read("KVService/Get", `key: "deleted" revision: %s`, deleted)
	u.read("KVService/Get", `key: "compacted" revision: %s`, first).Status = http.StatusBadRequest
	u.writeLater("KVService/Put", `key: "plain" value: "newest" precondition {must_exist: true}`)
}

// changeStoredData makes the log's tail change rows that are already in the store.
func (u *user) changeStoredData() {
	u.call("KVService/Put", `key: "large" value: "small"`)
	u.call("KVService/Delete", `range {prefix: "txn/"}`)
	if u.Level >= 8 {
		u.call("QueueService/SendMessages", `queue: "mails" messages {body: "last"}`)
	}
}

func (u *user) grant() string { return u.call("LeaseService/GrantLease", `ttl `+longTTL).field("id") }

func (u *user) leases() {
	u.lease = u.grant()
	revoked := u.grant()
	u.call("KVService/Put", `key: "leased" value: "1" lease: %s`, u.lease)
	u.call("KVService/Put", `key: "revoked" value: "1" lease: %s`, revoked)
	u.call("LeaseService/RevokeLease", `id: %s`, revoked)
	u.read("LeaseService/GetLease", `id: %s keys: true`, u.lease)
	u.read("LeaseService/GetLease", `id: %s`, revoked).Status = http.StatusNotFound
	u.writeLater("KVService/Put", `key: "leased-later" lease: %s`, u.lease)
}

// newNamespace creates a namespace with one key.
func (u *user) newNamespace(name string) (revision string) {
	u.call("TenantService/CreateNamespaces", `names: %q`, name)
	return u.call("KVService/Put", `namespace: %q key: "in" value: %[1]q`, name).field("revision")
}

func (u *user) namespaces() {
	u.newNamespace("second")
	u.newNamespace("deleted")
	u.call("TenantService/DeleteNamespaces", `names: "deleted"`)
	u.read("TenantService/ListNamespaces", ``)
	u.read("KVService/Range", `namespace: "second" keys {}`)
	u.read("KVService/Range", `namespace: "deleted" keys {}`).Status = http.StatusNotFound
}

func (u *user) credentials() {
	narrow := u.call("TenantService/CreateAPIKey", `description: "narrow" expire_time {seconds: %d}
		permissions {actions: [ACTION_READ, ACTION_WATCH] namespace: "default" prefix: "pl"}`, time.Now().Add(24*time.Hour).Unix())
	rotated := u.call("TenantService/RotateAPIKey", `id: %q overlap `+longTTL, narrow.field("apiKey", "id"))
	revoked := u.call("TenantService/CreateAPIKey", `description: "revoked"`)
	u.call("TenantService/RevokeAPIKey", `id: %q`, revoked.field("apiKey", "id"))
	u.call("TenantService/SetIssuer", `issuer {name: "ci" issuer: "https://ci.example" jwks: %q
		rules {claims {key: "sub" value: "ada"} permissions {actions: ACTION_READ}}}`, must(json.Marshal(u.provider.Keys)))
	viewer := u.admin().call("AdminService/CreateOperator", `operator {name: "viewer-%s" role: OPERATOR_ROLE_VIEWER}`, u.name).field("secret")

	for _, credential := range []string{narrow.field("secret"), rotated.field("secret"), u.provider.Token("https://ci.example", "flotilla:"+u.name, "")} {
		u.tenant(credential).read("KVService/Get", `key: "plain"`)
		u.tenant(credential).read("KVService/Delete", `key: "plain"`).Status = http.StatusForbidden
	}
	u.tenant(revoked.field("secret")).read("KVService/Get", `key: "plain"`).Status = http.StatusUnauthorized
	u.tenant(u.call("AuthService/ExchangeToken", `permissions {actions: ACTION_READ}`).field("token")).read("KVService/Get", `key: "plain"`).Needs = tokenKeys
	u.read("TenantService/ListAPIKeys", ``)
	u.read("TenantService/ListIssuers", ``)
	u.read("TenantService/GetLimits", ``)
	caller{u.recorder, u.admin().api, viewer}.read("AdminService/GetTenant", `tenant: %q`, u.name)
}

func (u *user) otherTenants() {
	suspended, deleted := u.newTenant(u.name+"-suspended", ""), u.newTenant(u.name+"-deleted", "")
	suspended.call("KVService/Put", `key: "kept" value: "1"`)
	u.admin().call("AdminService/SuspendTenant", `tenant: "%s-suspended"`, u.name)
	u.admin().call("AdminService/DeleteTenant", `tenant: "%s-deleted" grace `+longTTL, u.name)
	u.admin().read("AdminService/GetTenant", `tenant: "%s-suspended"`, u.name)
	u.admin().read("AdminService/GetTenant", `tenant: "%s-deleted"`, u.name).Needs = deletedTenants
	u.admin().writeLater("AdminService/ResumeTenant", `tenant: "%s-suspended"`, u.name)
	suspended.writeLater("KVService/Put", `key: "kept" precondition {must_exist: true}`)
	u.admin().writeLater("AdminService/ResumeTenant", `tenant: "%s-deleted"`, u.name)
	deleted.writeLater("KVService/Put", `key: "back"`)
}

func (u *user) locks() {
	details := ""
	if u.Level >= 10 {
		details = `process {host: "web-1" pid: 7 name: "mailer"}`
	}
	token := u.call("LockService/AcquireLock", `name: "exclusive" lease: %s %s`, u.lease, details).field("token")
	u.call("LockService/AcquireLock", `name: "exclusive" lease: %s line_up: true`, u.grant())
	u.call("LockService/AcquireLock", `name: "shared" lease: %s shared: true`, u.lease)
	u.call("LockService/AcquireLock", `name: "semaphore" lease: %s permits: 3`, u.lease)
	leader := u.call("ElectionService/Campaign", `name: "leader" lease: %s value: "web-1"`, u.lease).field("token")
	for _, name := range []string{"exclusive", "shared", "semaphore"} {
		u.read("LockService/GetLock", `name: %q`, name).Needs = claims
	}
	u.read("LockService/ListLocks", ``)
	u.read("ElectionService/Leader", `name: "leader"`).Needs = claims
	u.writeLater("KVService/Put", `key: "fenced" fence {lock: "exclusive" token: %s}`, token)
	u.writeLater("ElectionService/Proclaim", `name: "leader" token: %s value: "web-2"`, leader)
}

// receive receives one message, and returns its receipt.
func (u *user) receive(queue string) string {
	return u.call("QueueService/ReceiveMessages", `queue: %q limit: 1 visibility `+longTTL, queue).field("messages", 0, "receipt")
}

func (u *user) readQueues(queues ...string) {
	for _, queue := range queues {
		u.read("QueueService/GetQueue", `queue: %q`, queue)
		u.read("QueueService/PeekMessages", `queue: %q limit: 100`, queue)
		if u.Level >= 10 {
			u.read("QueueService/PeekMessages", `queue: %q limit: 100 delayed: true`, queue)
		}
	}
}

func (u *user) queues() {
	u.call("QueueService/SetQueue", `queue: "mails" settings {visibility {seconds: 60} deliveries_max: 1 dead_letter_queue: "failed" retention {seconds: 86400} messages_max: 100}`)
	u.call("QueueService/SendMessages", `queue: "mails" messages {body: "acked"} messages {body: "dead"}`)
	u.call("QueueService/AckMessages", `queue: "mails" receipts: %q`, u.receive("mails"))
	u.call("QueueService/NackMessages", `queue: "mails" receipts: %q`, u.receive("mails"))
	const deduplicated = `queue: "mails" messages {body: "once" dedup_id: "once"}`
	u.call("QueueService/SendMessages", deduplicated)
	u.call("QueueService/SendMessages", `queue: "mails" messages {body: "ready" attributes {key: "to" value: "ada"}} messages {body: "urgent" priority: 5}
		messages {body: "delayed" delay `+longTTL+`} messages {body: "due" at {seconds: %d}} messages {body: "after" after_lease: %s}`, time.Now().Add(time.Hour).Unix(), u.lease)
	u.call("QueueService/SetQueue", `queue: "ordered" settings {fifo: true stops: true deliveries_max: 3 dead_letter_queue: "stopped"}`)
	u.call("QueueService/SendMessages", `queue: "ordered" messages {body: "1" group: "a"} messages {body: "2" group: "a"} messages {body: "3" group: "b"}`)
	u.call("QueueService/SendMessages", `queue: "running" messages {body: "in flight"}`)
	u.writeLater("QueueService/AckMessages", `queue: "running" receipts: %q`, u.receive("running"))
	u.read("QueueService/SendMessages", deduplicated)
	u.read("QueueService/GetQueue", `queue: "running"`).Needs = claims
	u.readQueues("mails", "failed", "ordered")
}

func (u *user) schedules() {
	// Neither recurring schedule is due within hours of the recording.
	cron := fmt.Sprintf("30 %d * * *", time.Now().UTC().Add(12*time.Hour).Hour())
	u.call("ScheduleService/PutSchedule", `schedule {name: "daily" cron: %q zone: "Europe/Berlin" queue: "reports" body: "daily" attributes {key: "a" value: "b"}}`, cron)
	u.call("ScheduleService/PutSchedule", `schedule {name: "paused" every {seconds: 86400} queue: "reports" paused: true}`)
	u.call("ScheduleService/PutSchedule", `schedule {name: "once" at {seconds: %d} queue: "reports"}`, time.Now().Add(48*time.Hour).Unix())
	u.call("ScheduleService/RunSchedule", `name: "daily"`)
	u.read("ScheduleService/ListSchedules", ``)
	u.read("ScheduleService/GetSchedule", `name: "daily" next: 3`)
	u.read("ScheduleService/ListRuns", `name: "daily"`)
	u.readQueues("reports")
}

func (u *user) services() {
	u.call("RegistryService/SetService", `service: "web" settings {keep_percent: 50}`)
	token := u.call("RegistryService/RegisterInstance", `lease: %s instance {service: "web" id: "web-1" address: "192.0.2.1" port: 80 zone: "a" weight: 2
		version: "1.0" metadata {key: "tier" value: "front"}}`, u.lease).field("token")
	u.call("RegistryService/SetHealth", `service: "web" id: "web-1" token: %s health: HEALTH_WARNING note: "slow"`, token)
	u.read("RegistryService/ResolveService", `service: "web"`)
	for i := range 33 { // enough for a change log
		u.call("RegistryService/RegisterInstance", `lease: %s instance {service: "large" id: "large-%d" address: "192.0.2.2"}`, u.lease, i)
	}
	u.read("RegistryService/ResolveService", `service: "large"`)
	u.read("RegistryService/ListServices", ``)
	u.writeLater("RegistryService/SetHealth", `service: "web" id: "web-1" token: %s health: HEALTH_PASSING`, token)
}

func (u *user) configuration() {
	const document = `name: "limits" content_type: "application/json" body: '{"rate": %d}' `
	u.call("ConfigService/PublishConfig", document+`comment: "first" schema: '{"type": "object"}'`, 1)
	u.call("ConfigService/PublishConfig", document, 2)
	u.call("ConfigService/RollbackConfig", `name: "limits" version: 1`)
	u.call("ConfigService/PublishConfig", document+`rollout {percent: 10}`, 3)
	u.read("ConfigService/ListConfigs", ``)
	u.read("ConfigService/ListConfigVersions", `name: "limits"`)
	u.read("ConfigService/GetConfig", `name: "limits"`)
	u.read("ConfigService/GetConfig", `name: "limits" version: 2`)
}

func (u *user) workGroups() {
	u.call("WorkGroupService/SetWorkGroup", `name: "indexers" settings {partitions: 4}`)
	u.call("WorkGroupService/JoinWorkGroup", `name: "indexers" worker: "w1" lease: %s`, u.lease)
	u.read("WorkGroupService/GetWorkGroup", `name: "indexers"`).Needs = claims
	u.read("WorkGroupService/ListWorkGroups", ``)
}

func (u *user) origins() {
	u.call("TenantService/SetOrigins", `origins: "https://app.example"`)
	u.read("TenantService/ListOrigins", ``)
}

func (u *user) moveAndFork() {
	u.newNamespace("moved")
	move := []string{"placement", "move-namespace", u.name + "/moved", "--wait"}
	u.run(u.t, u.Operator, append(move, "2")...) // fails if the namespace is already there
	u.operate(append(move, "3")...)
	u.operate("backup", "fork", u.name+"/second", u.name+"/fork")
	u.read("KVService/Range", `namespace: "moved" keys {}`)
	u.read("KVService/Range", `namespace: "fork" keys {}`)
}

func (u *user) counters() { u.call("KVService/Add", `key: "counter" delta: 42`) }

func (u *user) uniqueMessages() {
	const unique = `queue: "unique" messages {body: "1" unique_key: "k" unique_until: UNIQUE_UNTIL_DONE}`
	u.call("QueueService/SetQueue", `queue: "unique" settings {in_flight_max: 5 deliveries_per_second: 100 group_in_flight_max: 2}`)
	u.call("QueueService/SendMessages", `queue: "unique" messages {body: "rejected"}`)
	u.call("QueueService/NackMessages", `queue: "unique" receipts: %q reason: "no such user" dead_letter: true`, u.receive("unique"))
	u.call("QueueService/SendMessages", unique)
	u.read("QueueService/SendMessages", unique)
	u.readQueues("unique", "unique/dead")
}

func (u *user) sqs() {
	key := u.call("TenantService/CreateAPIKey", `description: "SQS" aws: true`)
	action := func(name, request string) exchange {
		credential := key.field("aws", "accessKeyId") + ":" + key.field("aws", "secretAccessKey")
		return exchange{Procedure: "AmazonSQS." + name, Credential: credential, Request: []byte(request), Status: http.StatusOK, Needs: secrets}
	}
	policy := `{"Statement": [{"Effect": "Allow", "Principal": {"AWS": "111122223333"}, "Action": "sqs:*"}]}`
	encryption := ""
	if u.Level < 13 { // later releases reject the attributes that they do not enforce
		policy = `{"Statement": [{"Effect": "Deny", "Principal": {"AWS": "111122223333"}, "Action": "sqs:*"}]}`
		encryption = `"KmsMasterKeyId": "alias/orders",`
	}
	create := action("CreateQueue", fmt.Sprintf(`{"QueueName": "orders.fifo", "tags": {"team": "shop"}, "Attributes": {"FifoQueue": "true",
		"ContentBasedDeduplication": "true", %s "Policy": %q}}`, encryption, policy))
	u.succeed(u.t, create)
	u.succeed(u.t, action("SendMessage", `{"QueueUrl": "orders.fifo", "MessageBody": "order", "MessageGroupId": "a",
		"MessageAttributes": {"count": {"DataType": "Number", "StringValue": "2"}}}`))
	u.Reads = append(u.Reads, action("ListQueueTags", `{"QueueUrl": "orders.fifo"}`),
		action("GetQueueAttributes", `{"QueueUrl": "orders.fifo", "AttributeNames": ["Policy", "ContentBasedDeduplication", "CreatedTimestamp", "ApproximateNumberOfMessages"]}`))
	u.Writes = append(u.Writes, create, action("ReceiveMessage", `{"QueueUrl": "orders.fifo"}`))
	u.readQueues("orders.fifo")
}

func (u *user) etcdUser() {
	name, password := "etcd-"+u.name, rand.Text()
	conn, ctx := u.etcdLogin(u.t, operatorName, u.Operator)
	users := pb.NewAuthClient(conn)
	must(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: password}))
	must(users.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name}))
	must(users.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: name, Perm: &authpb.Permission{
		PermType: authpb.Permission_READWRITE, Key: []byte("/" + name + "/"), RangeEnd: []byte("/" + name + "0"),
	}}))
	must(users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name}))
	conn, ctx = u.etcdLogin(u.t, name, password)
	must(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("/" + name + "/key"), Value: []byte(name)}))
	u.EtcdUsers[name] = password
}

func (u *user) sleepAndRewind() {
	revision := u.newNamespace("rewound")
	u.call("KVService/Put", `namespace: "rewound" key: "undone"`)
	u.operate("backup", "rewind", u.name+"/rewound", "--revision", revision, "--yes")
	u.read("KVService/Range", `namespace: "rewound" keys {}`)
	u.newNamespace("asleep")
	u.operate("namespace", "sleep", u.name+"/asleep")
	u.writeLater("KVService/Put", `namespace: "asleep" key: "in" precondition {must_exist: true}`) // a read would wake it
}

func (u *user) push() {
	target := pushTarget{APIKey: u.credential, Token: rand.Text()}
	first := u.call("PushService/SetPushTarget", `queue: "pushed" paused: true secret_headers {key: "X-Token" value: %q}
		settings {url: "http://%s/hook" headers {key: "X-Team" value: "shop"} concurrency: 2}`, target.Token, u.PushAddress)
	second := u.call("PushService/RotatePushSecret", `queue: "pushed" overlap `+longTTL)
	u.call("QueueService/SendMessages", `queue: "pushed" messages {body: "waiting"}`)
	target.SigningSecrets = []string{second.field("signingSecret"), first.field("signingSecret")}
	u.PushTargets = append(u.PushTargets, target)
	u.read("PushService/GetPushTarget", `queue: "pushed"`)
	u.readQueues("pushed")
}

func (u *user) signIn() {
	compatibility := ""
	if u.Level >= 11 {
		compatibility = `compatibility {skip_userinfo: true}`
	}
	u.call("SSOService/SetSSOProvider", `client_secret: %q provider {issuer: %q client_id: "flotilla" %s
		roles {name: "readers" claims {key: "sub" value: "ada"} permissions {actions: [ACTION_READ, ACTION_INSPECT]}}}`, fakeidp.ClientSecret, u.provider.URL, compatibility)
	session := fakeidp.SignIn(u.t, u.APIURLs(0)[0]+"/sso/tenants/"+u.name+"/")
	require.NotEmpty(u.t, session)
	u.read("SSOService/GetSSOProvider", ``)
	u.read("SSOService/ListSSOSessions", ``).Needs = secrets
	u.tenant(session).read("KVService/Get", `key: "plain"`).Needs = secrets
}

func (u *user) protection() {
	u.call("SettingsService/UpdateTenant", `deletion_protection: true`)
	u.call("SettingsService/UpdateNamespace", `name: "second" deletion_protection: true`)
	u.call("SettingsService/SetAllowList", `ranges: ["127.0.0.0/8", "192.0.2.0/24"]`)
	elsewhere := u.call("TenantService/CreateAPIKey", `allow_list: "192.0.2.0/24"`).field("secret")
	u.read("SettingsService/GetTenant", ``)
	u.read("SettingsService/GetAllowList", ``)
	u.tenant(elsewhere).read("KVService/Get", `key: "plain"`).Status = http.StatusForbidden
}

func (u *user) keysWithTTL() {
	u.call("KVService/Put", `key: "expiring" value: "1" ttl `+longTTL)
	if u.Level >= 12 {
		u.read("KVService/GetWithTTL", `key: "expiring"`)
	}
}

func (u *user) regions() {
	u.admin().call("AdminService/PreferRegions", `regions: "west"`)
	u.admin().read("AdminService/GetPlacement", ``).Needs = placement
}

func (u *user) jobs() {
	u.call("QueueService/SetQueue", `queue: "jobs" settings {job_retention {seconds: 86400}}`)
	sent := u.call("QueueService/SendMessages", `queue: "jobs" messages {body: "finished"} messages {body: "waiting"}`)
	u.call("QueueService/AckMessages", `queue: "jobs" receipts: %q results: "42"`, u.receive("jobs"))
	for _, body := range []string{"replaced", "debounced"} {
		u.call("QueueService/SendMessages", `queue: "jobs" messages {body: %q unique_key: "k" unique_until: UNIQUE_UNTIL_BEGUN replace: true delay `+longTTL+`}`, body)
	}
	u.read("JobService/GetJob", `queue: "jobs" handle: %q`, sent.field("results", 0, "handle"))
	u.read("JobService/GetJob", `queue: "jobs" id: %s`, sent.field("results", 1, "id"))
	u.readQueues("jobs")
}

func (u *user) triggers() {
	u.call("TriggerService/SetTrigger", `name: "changes" settings {prefix: "watched/" queue: "changes" include_values: true}`)
	u.call("KVService/Put", `key: "watched/sent" value: "1"`)
	u.call("QueueService/AwaitMessages", `queue: "changes" wait {seconds: 20}`)
	u.call("TriggerService/PauseTrigger", `name: "changes"`)
	u.call("KVService/Put", `key: "watched/pending" value: "2"`)
	u.read("TriggerService/GetTrigger", `name: "changes"`)
	u.readQueues("changes")
}

func (u *user) rateLimits() {
	const limit = `limit {name: "logins" rate: 1 period {seconds: 86400} burst: 10 cost: 3}`
	u.call("RateLimitService/CheckRateLimit", limit)
	u.call("KVService/Txn", `compare {rate_`+limit+`} compare {key: "counter" relation: RELATION_EQUAL number: 42} success {put {key: "guarded"}}`)
	u.read("RateLimitService/GetRateLimit", limit)
}

func (u *user) keyLimits() {
	key := u.call("TenantService/CreateAPIKey", `description: "limited" limits {requests_per_second: 50 connections_max: 5}`)
	u.tenant(key.field("secret")).read("TenantService/GetLimits", ``)
}

func (u *user) revocationAndRotation() {
	u.operate("cert", "revoke", fmt.Sprintf("%x", sha256.Sum256([]byte(u.name))))
	u.operate("master-key", "rotate", "all")
	u.admin().read("CertificateService/ListCertificates", ``)
}

func (u *user) narrowPermissions() {
	u.call("TenantService/CreateAPIKey", `permissions {actions: [ACTION_METRICS, ACTION_RATE_LIMIT_CHECK]}`)
}

func (u *user) pausesAndGroups() {
	u.call("QueueService/SetQueue", `queue: "paused" settings {retention {seconds: 86400}}`)
	u.call("QueueService/SendMessages", `queue: "paused" messages {body: "1" group: "a"} messages {body: "2" group: "a"} messages {body: "3" group: "b"}`)
	u.call("QueueService/SetGroupLimits", `queue: "paused" group: "b" in_flight_max: 2 deliveries_per_second: 0.5`)
	u.call("QueueService/PauseQueue", `queue: "paused" group: "a" reason: "invalid files"`)
	pause := u.call("QueueService/PauseQueue", `queue: "paused" reason: "maintenance"`).field("pause", "id")
	u.read("QueueService/ReceiveMessages", `queue: "paused"`)
	u.read("QueueService/ListGroups", `queue: "paused"`)
	u.read("QueueService/ListGroups", `queue: "paused" overridden: true`)
	u.readQueues("paused")
	u.writeLater("QueueService/UnpauseQueue", `queue: "paused" if_pause: %s`, pause)
}

func (u *user) timeLimits() {
	u.call("QueueService/SetQueue", `queue: "timed" settings {job_retention {seconds: 86400} retention {seconds: 86400} attempt_timeout `+longTTL+`}`)
	sent := u.call("QueueService/SendMessages", `queue: "timed" messages {body: "snoozed" group: "a"} messages {body: "redriven" group: "a"}`)
	u.call("QueueService/NackMessages", `queue: "timed" receipts: %q untried: true delay `+longTTL, u.receive("timed"))
	u.call("QueueService/NackMessages", `queue: "timed" receipts: %q dead_letter: true`, u.receive("timed"))
	u.call("QueueService/RedriveMessages", `queue: "timed/dead" source: "timed"`)
	u.writeLater("QueueService/AckMessages", `queue: "timed" receipts: %q`, u.receive("timed"))
	u.read("JobService/GetJob", `queue: "timed" id: %s`, sent.field("results", 0, "id"))
	u.read("QueueService/GetQueue", `queue: "timed"`).Needs = claims
}

func (u *user) auditAndUsage() {
	period := fmt.Sprintf(`start_time {seconds: %d} end_time {seconds: %d}`, time.Now().Add(-2*time.Hour).Unix(), time.Now().Add(2*time.Hour).Unix())
	usage := u.newTenant(u.name+"-billed", "")
	usage.call("KVService/Put", `key: "billed"`)
	usage.call("TenantService/GetUsage", "%s", period) // stores the usage
	usage.read("TenantService/GetUsage", "%s", period).Needs = records
	audit := u.admin().read("AdminService/ListAudit", `tenant: "%s-billed"`, u.name)
	audit.Needs = records
	*audit = u.send(u.t, *audit) // now, because each backup adds entries that it does not contain
}

// addManyNamespaces makes the next cluster backup a packed backup.
func (r *recorder) addManyNamespaces() {
	if r.Level < 9 {
		return
	}
	many := r.newTenant("many", `limits {namespaces_max: 1000}`)
	for batch := range 5 {
		var names []string
		for i := range 100 {
			names = append(names, fmt.Sprintf(`names: "n%d"`, 100*batch+i))
		}
		r.admin().call("AdminService/CreateNamespaces", `tenant: "many" %s`, strings.Join(names, " "))
	}
	many.call("KVService/Put", `namespace: "n499" key: "last" value: "1"`)
	many.read("KVService/Range", `namespace: "n499" keys {}`)
	r.admin().read("AdminService/GetTenant", `tenant: "many"`)
}
