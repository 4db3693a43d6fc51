package releases

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	_ "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1" // registers the operator API
	"github.com/flotillakv/flotilla/tests/fakeidp"
	"github.com/flotillakv/flotilla/tests/process"
)

// recorder fills a node of a release with data.
type recorder struct {
	node
	manifest
	t *testing.T
	// folder becomes the archive.
	folder   string
	provider *fakeidp.Provider
}

// TestRecord writes the archive of the release whose binary is FLOTILLA_BEFORE. It uses every feature twice. The node is restarted
// in between, which leaves the first half in the store. It is then killed, which leaves the second half only in the Raft log.
func TestRecord(t *testing.T) {
	t.Parallel()
	commit := os.Getenv("FLOTILLA_RECORD")
	if commit == "" {
		t.Skip("run `make record-data`")
	}
	require.NoFileExists(t, archivePath(commit), "the archive of a release is never recorded again")
	r := startRecorder(t, commit)

	stored := r.useEveryFeature("stored")
	r.backUp("backups", false)
	r.Nodes[0].Stop(t)
	r.Nodes[0].Start(t)
	stored.call("KVService/Get", `key: "plain"`) // waits for the shards
	for _, shard := range r.Status(0).Shards {
		r.TailAfter[shard.Shard] = shard.Applied
	}

	r.useEveryFeature("tail")
	stored.changeStoredData()
	r.backUp("backups", false, "--incremental")
	r.addManyNamespaces()
	r.backUp("encrypted", true)
	for i, read := range r.Reads {
		if read.Response == nil {
			r.Reads[i] = r.send(t, read)
		}
		require.Equal(t, read.Status, r.Reads[i].Status, "%s %s: %s", read.Procedure, read.Request, r.Reads[i].Response)
	}
	r.Nodes[0].Kill(t)
	r.Killed = time.Now().UTC()

	require.NoError(t, os.Rename(r.Nodes[0].DataDir, filepath.Join(r.folder, dataFolder)))
	requireUnappliedTail(t, r.TailAfter, filepath.Join(r.folder, dataFolder))
	r.writeFile(manifestFile, string(must(json.MarshalIndent(r.manifest, "", " "))))
	writeArchive(t, archivePath(commit), r.folder)
}

func startRecorder(t *testing.T, commit string) *recorder {
	t.Helper()
	row := regexp.MustCompile("(?m)`" + commit + "` \\| (\\d+) \\|$").FindSubmatch(must(os.ReadFile("../../docs/operate/upgrades.md")))
	require.NotNil(t, row, "add %s to the table of versions in upgrades.md", commit)
	r := &recorder{
		t: t, folder: t.TempDir(), provider: fakeidp.New(t), sqsAddress: process.FreeAddress(t),
		Commit: commit, Level: uint32(must(strconv.Atoi(string(row[1])))), TailAfter: map[uint64]uint64{}, EtcdUsers: map[string]string{},
		PushAddress: process.Listen(t).Addr().String(),
	}
	flags, credentials := nodeFlags(r.Level, r.sqsAddress), ""
	if r.Level >= 12 {
		key := make([]byte, 32)
		_, _ = rand.Read(key)
		credentials = t.TempDir()
		flags = append(flags, "--root-key-file", r.writeFile(rootKeyFile, hex.EncodeToString(key)), "--credentials-dir", credentials)
	}
	r.Cluster = process.StartCluster(t, process.ClusterConfig{Program: os.Getenv("FLOTILLA_BEFORE"), Flags: flags})
	r.Launch(t).WaitReady(t)
	r.Operator = strings.TrimSpace(string(must(os.ReadFile(filepath.Join(cmp.Or(credentials, r.Nodes[0].DataDir), "operator.token")))))
	r.Operator = r.admin().call("AdminService/CreateOperator", `operator {name: %q role: OPERATOR_ROLE_OWNER}`, operatorName).field("secret")
	return r
}

// operatorName is the name of recorder.Operator.
const operatorName = "recorder"

// nodeFlags returns the flags that enable all features of a feature level.
func nodeFlags(level uint32, sqsAddress string) []string {
	flags := []string{"--data-shards", "2", "--allow-private-issuers"}
	if level >= 9 {
		flags = append(flags, "--listen-sqs", sqsAddress, "--etcd-operators", operatorName)
	}
	if level >= 10 {
		flags = append(flags, "--push-allow", "127.0.0.1")
	}
	if level >= 11 {
		flags = append(flags, "--region", "west", "--zone", "west-1")
	}
	return flags
}

func (r *recorder) writeFile(name, text string) (path string) {
	path = filepath.Join(r.folder, name)
	require.NoError(r.t, os.WriteFile(path, []byte(text+"\n"), 0o600))
	return path
}

// operate runs an operator command of the release, which must succeed.
func (r *recorder) operate(args ...string) {
	result := r.run(r.t, r.Operator, args...)
	require.Zero(r.t, result.Code, "%v: %s%s", args, result.Stdout, result.Stderr)
}

// backUp takes a cluster backup, if the release has backups.
func (r *recorder) backUp(folder string, encrypted bool, flags ...string) {
	if r.Level < 8 {
		return
	}
	r.admin().call("AdminService/GetUsage", `tenant: "stored-billed"`) // stores the usage that the node has counted
	if encrypted {
		identity := must(age.GenerateX25519Identity())
		r.writeFile(identityFile, identity.String())
		flags = append(flags, "--encrypt-to", identity.Recipient().String())
	}
	r.operate(append([]string{"backup", "create", "--all", filepath.Join(r.folder, folder)}, flags...)...)
	r.Backups = append(slices.DeleteFunc(r.Backups, func(b backupLocation) bool { return b.Folder == folder }), backupLocation{folder, encrypted, len(r.Reads)})
}

// A caller makes calls with one credential. Procedures are named without their package, and requests are in protobuf text format.
type caller struct {
	*recorder
	api, credential string
}

func (r *recorder) admin() caller            { return caller{r, "flotilla.admin.v1.", r.Operator} }
func (r *recorder) tenant(key string) caller { return caller{r, "flotilla.v1.", key} }

func (c caller) exchange(procedure, format string, args ...any) exchange {
	service, method, _ := strings.Cut(procedure, "/")
	found, _ := must(protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(c.api + service + "." + method))).(protoreflect.MethodDescriptor)
	request := dynamicpb.NewMessage(found.Input())
	require.NoError(c.t, prototext.Unmarshal(fmt.Appendf(nil, format, args...), request), procedure)
	return exchange{Procedure: c.api + procedure, Credential: c.credential, Request: must(protojson.Marshal(request)), Status: http.StatusOK}
}

// call makes a call now.
func (c caller) call(procedure, format string, args ...any) exchange {
	return c.succeed(c.t, c.exchange(procedure, format, args...))
}

// read adds a call to manifest.Reads. The caller can set its Needs, or the Status that it must have.
func (c caller) read(procedure, format string, args ...any) *exchange {
	c.Reads = append(c.Reads, c.exchange(procedure, format, args...))
	return &c.Reads[len(c.Reads)-1]
}

// writeLater adds a call to manifest.Writes.
func (c caller) writeLater(procedure, format string, args ...any) {
	c.Writes = append(c.Writes, c.exchange(procedure, format, args...))
}
