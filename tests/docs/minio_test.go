package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// withMinIO starts a MinIO server at $S3, with the bucket "ships", and the bucket "vault" with Object Lock.
const withMinIO = `export AWS_ACCESS_KEY_ID=manual AWS_SECRET_ACCESS_KEY=secret-of-the-manual AWS_EC2_METADATA_DISABLED=true
MINIO_ROOT_USER=$AWS_ACCESS_KEY_ID MINIO_ROOT_PASSWORD=$AWS_SECRET_ACCESS_KEY MINIO_SITE_REGION=eu-west-1 MINIO_UPDATE=off MINIO_BROWSER=off \
	MINIO_CALLHOME_ENABLE=off "$MINIO" server --quiet --address $S3 --certs-dir minio-certs buckets >minio.log 2>&1 &
bucket() { curl -X PUT --aws-sigv4 aws:amz:eu-west-1:s3 --user $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY -H "X-Amz-Content-Sha256: UNSIGNED-PAYLOAD" "$@"; }
until curl http://$S3/minio/health/cluster; do kill -0 $!; sleep 0.05; done
bucket http://$S3/ships
bucket http://$S3/vault -H "X-Amz-Bucket-Object-Lock-Enabled: true"
`

// The backup guide is followed with real buckets, so that no command is skipped.
func TestMinIOCommandsInTheBackupGuideWork(t *testing.T) {
	t.Parallel()
	minio := os.Getenv("FLOTILLA_MINIO")
	if minio == "" {
		t.Skip("it needs MinIO: run make test-minio")
	}
	build := exec.Command("go", "tool", "-n", "flotilla-buckets")
	build.Dir, build.Env, build.Stderr = root, append(os.Environ(), "GOWORK=off"), t.Output()
	buckets, err := build.Output()
	require.NoError(t, err)

	r := operators["backup.md"]
	r.leaves = nil
	r.has += "MINIO='" + minio + "' S3=" + process.FreeAddress(t) + "\n" + withMinIO +
		"ln -s '" + strings.TrimSpace(string(buckets)) + "' bin/flotilla-buckets\nflotilla namespace create --tenant acme prod\n"
	r.names = slices.Concat([]string{
		"'s3://ships/backups?region=eu-west-1'", `"s3://ships/backups?region=eu-west-1&endpoint=http://$S3"`,
		"'s3://vault/backups?region=eu-west-1'", `"s3://vault/backups?region=eu-west-1&endpoint=http://$S3"`,
		"'s3://vault/backups?region=eu-west-1&as_of=2026-12-20T11:42:00Z'", `"s3://vault/backups?region=eu-west-1&endpoint=http://$S3&as_of=$(date -u +%FT%T.%NZ)"`,
	}, r.names)
	r.follow(t, commandsOf(t, filepath.Join(root, "docs", "operate", "backup.md")))
}
