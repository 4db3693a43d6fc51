package backups

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// coverage describes how a kind of record or a field is backed up, or why it is excluded. Exactly one field is set.
type coverage struct{ by, excluded string }

var (
	inTenant  = coverage{by: "ExportTenant"}
	inRecords = coverage{by: "ReadRecords"}
	rebuilt   = coverage{excluded: "an index or counter, which the restore rebuilds"}
	machines  = coverage{excluded: "it describes the old machines, and the new cluster has its own"}
	unsettled = coverage{excluded: "it tracks work in progress in the old cluster"}
)

// recordKinds lists the backup coverage of each kind of record in the catalog and the usage ledger. A record's kind is the
// first segment of its key.
var recordKinds = map[string]coverage{
	"tenants": inTenant, "issuers": inTenant, "keys": inTenant, "etcd-users": inTenant, "etcd-homes": inTenant,
	"namespaces": {by: "ReadBackup"}, "operators": {by: "ExportOperators"}, "operator-issuers": {by: "ExportOperators"},
	"pair-key": {by: "ExportCluster"}, "secrets-key": {by: "ExportCluster"},

	"audit": inRecords, "usage": inRecords, "usage-new": inRecords, "key-uses": inRecords, "removed-tenants": inRecords, "sessions": inRecords, "etcd-roles": inRecords,
	"due": inRecords, "purges": inRecords, // only their usage is backed up
	"etcd-revoked": inRecords, "revocations": {by: "ExportCluster"},
	"due-usage": {excluded: "it occurs only in backups"},

	"tenant-audit": rebuilt, "tenant-keys": rebuilt, "tenant-numbers": rebuilt, "namespace-numbers": rebuilt, "usage-ends": rebuilt,
	"cluster": {by: "ExportCluster, as far as clusterFields says"}, "nodes": machines, "live": machines, "placements": machines, "shards": machines, "placement-steps": machines,
	"moves": unsettled, "repair": unsettled, "audit-cursor": unsettled, "ended-keys": unsettled, "marks": unsettled, "changed": unsettled, "sources": unsettled,
	"master-keys": rebuilt, "backup-locations": machines,
	"usage-cursor": {excluded: "a restore packs the usage that it writes"},
	"token-keys":   {excluded: "a token names its cluster and expires within 15 minutes, so clients get a new one"},
}

// These maps list the backup coverage of each field, for the records that a backup copies field by field.
var (
	tenantFields = map[string]coverage{
		"plan": inTenant, "limits": inTenant, "weight": inTenant, "description": inTenant, "origins": inTenant, "state": inTenant, "etcd_user": inTenant,
		"allow_list": inTenant, "deletion_protection": inTenant, "number": inTenant, "named_usage_hour": inTenant,
		"namespaces": rebuilt, "api_keys": rebuilt, "protected_namespaces": rebuilt, "restore": unsettled, "purge_time_ms": unsettled,
		"create_time_ms": {excluded: "backups and moves use it to tell a restored tenant from its original"},
	}
	namespaceFields = map[string]coverage{
		"deletion_protection": {by: "ReadBackup"},
		"id":                  machines, "shard_id": machines, "epoch": machines, "asleep": machines, "sleeps": machines, "arrival_ticket": unsettled,
		"move_time_ms":   machines,
		"create_time_ms": ofCopy, "restored": ofCopy, "restored_revision": ofCopy, "rewind": ofCopy, "original": ofCopy,
		"lost":      {excluded: "a backup lists the namespace as missing"},
		"elsewhere": {excluded: "another cluster has the namespace"},
	}
	clusterFields = map[string]coverage{
		"last_tenant_number": {by: "ExportCluster"},
		"cluster_id":         machines, "next_namespace_id": machines, "replication": machines, "join_secret_id": machines,
		"tenants_numbered": rebuilt, "namespaces_indexed": rebuilt, "tenants_indexed": rebuilt, "audit_indexed": rebuilt, "stages_checked": rebuilt,
		"pause": unsettled, "upgrade_hold": unsettled, "has_revocations": rebuilt,
		"backup_lacks_pair_key": rebuilt, "backup_lacks_secrets_key": rebuilt,
		"level":             {excluded: "it depends on the versions of the new nodes, and a restore requires at least the backup's level"},
		"lost_up_to":        {excluded: "a restore raises the counters and invalidates the tokens itself"},
		"root_key_id":       {excluded: "the new cluster has its own, and a wrapped master key names the one that it needs"},
		"preferred_regions": {excluded: "the new cluster may be in other regions, and the old ones may be the ones that were lost"},
	}
	ofCopy = coverage{excluded: "it describes how this copy of the namespace was created"}
)

const coverageAdvice = "back it up and check that in TestDisasterRecoveryDrill, or exclude it with a reason; then list it in this file"

func requireCovered(t *testing.T, known map[string]coverage, found []string) {
	t.Helper()
	for _, name := range found {
		require.NotEqual(t, known[name].by == "", known[name].excluded == "", "a restore would lose %q: %s", name, coverageAdvice)
	}
	require.Subset(t, found, slices.Collect(maps.Keys(known)), "remove what no longer exists")
}

func TestEveryKindOfRecordIsBackedUpOrExcluded(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../*/*.go")
	require.NoError(t, err)
	storeFiles, err := filepath.Glob("../internal/*/*.go")
	require.NoError(t, err)
	var found []string
	for _, name := range slices.Concat(files, storeFiles) {
		if !strings.HasSuffix(name, "_test.go") {
			found = append(found, kindsIn(t, name, nil)...)
		}
	}
	requireCovered(t, recordKinds, found)

	var read []string
	for _, section := range recordSections() {
		read = append(read, store.KindOf(section.prefix))
	}
	for kind, c := range recordKinds {
		require.Equal(t, c == inRecords, slices.Contains(read, kind), kind)
	}
}

func TestScanOfTheSourceCodeFindsNewKindsOfRecord(t *testing.T) {
	t.Parallel()
	const source = `package catalog
		import "net/http"
		const regionsKey, limitsPrefix, message = "regions", "limits/", "hello"
		func pinKey(id string) string { return fmt.Sprintf("pins/%s", id) }
		func write(t *store.Txn) { t.Put("motd", nil); t.Replace("banner", 0, nil) }
		func quotaKey() string { return "quota" }
		func rateKey(id string) string { return path.Join("rates", id) }
		func greeting() string { return "hello" }
		const notice = "notice"
		func announce(t *store.Txn) { t.Put(notice, nil) }`
	require.ElementsMatch(t, []string{"regions", "limits", "pins", "motd", "banner", "quota", "rates", "notice"}, kindsIn(t, "new.go", source))
}

func TestEveryFieldOfARecordIsBackedUpOrExcluded(t *testing.T) {
	t.Parallel()
	namesOf := func(m proto.Message) (names []string) {
		fields := m.ProtoReflect().Descriptor().Fields()
		for i := range fields.Len() {
			names = append(names, string(fields.Get(i).Name()))
		}
		return names
	}
	requireCovered(t, tenantFields, namesOf(&internalv1.TenantRecord{}))
	requireCovered(t, namespaceFields, namesOf(&internalv1.NamespaceRecord{}))
	requireCovered(t, clusterFields, namesOf(&internalv1.ClusterRecord{}))
}

// kindsIn returns the kinds of catalog record that a source file mentions. It looks at strings that start like a catalog key, and at
// constants and functions whose names end in Key or Prefix. It also looks at strings and constants that are used as the key of a write.
// Only this package and its store package construct catalog keys.
func kindsIn(t *testing.T, name string, source any) (kinds []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
	require.NoError(t, err)
	prefix, whole := regexp.MustCompile(`^([a-z][a-z0-9_-]*)/`), regexp.MustCompile(`^([a-z][a-z0-9_-]*)$`)
	match := func(pattern *regexp.Regexp, node ast.Node) {
		if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			text, _ := strconv.Unquote(literal.Value)
			if found := pattern.FindStringSubmatch(text); found != nil {
				kinds = append(kinds, found[1])
			}
		}
	}
	namesKey := func(name *ast.Ident) bool {
		return strings.HasSuffix(name.Name, "Key") || strings.HasSuffix(name.Name, "Prefix")
	}
	constants := make(map[string]ast.Expr)
	var written []string
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.ImportSpec:
			return false
		case *ast.ValueSpec:
			for i, value := range node.Values {
				if namesKey(node.Names[i]) {
					match(whole, value)
				} else {
					constants[node.Names[i].Name] = value
				}
			}
		case *ast.FuncDecl:
			if namesKey(node.Name) && (file.Name.Name == "store" || !node.Name.IsExported()) && node.Recv == nil {
				for part := range ast.Preorder(node.Body) {
					match(whole, part)
				}
			}
		case *ast.CallExpr:
			if method, ok := node.Fun.(*ast.SelectorExpr); ok && len(node.Args) > 0 && slices.Contains([]string{"Put", "PutUnindexed", "Replace"}, method.Sel.Name) {
				match(whole, node.Args[0])
				if name, ok := node.Args[0].(*ast.Ident); ok {
					written = append(written, name.Name)
				}
			}
		}
		match(prefix, node)
		return true
	})
	for _, name := range written {
		match(whole, constants[name])
	}
	return kinds
}
