package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
)

// use opens a location and runs the operations that backups need.
func use(ctx context.Context, address string) error {
	a, err := ParseAddress(address)
	if err != nil {
		return err
	}
	place, err := OpenPlace(ctx, a)
	if err != nil {
		return err
	}
	if b, ok := place.(*bucket); ok {
		b.tries = 1
	}
	folder := sumOf([]byte(address)) // a unique folder, because parallel subtests share the bucket
	err = place.Write(ctx, folder+"/part", []byte("rows"))
	_, read := place.Read(ctx, folder+"/part")
	_, listed := place.Folders(ctx)
	return errors.Join(err, read, listed, place.Remove(ctx, folder))
}

// Any backup location address either works or returns an error, without crashing.
func TestIntegrationBackupAddressesNeverCauseACrash(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	server := startStore(t, nil)
	in := strings.NewReplacer("SERVER", server, "HOST", strings.TrimPrefix(server, "http://"))
	for works, addresses := range map[bool][]string{
		true: {
			"s3://ships/a/b?endpoint=SERVER&anonymous=1&region=x",
			"s3://ships?anonymous=true&endpoint=SERVER?x=1",
			"s3://ships?endpoint=SERVER",
			"s3://ships?endpoint=SERVER&%zz=1",
			"s3://ships?endpoint=SERVER&&&",
			"s3://ships?endpoint=SERVER&anonymous=true",
			"s3://ships?endpoint=SERVER&anonymous=true&anonymous=false",
			"s3://ships?endpoint=SERVER&awssdk=v1",
			"s3://ships?endpoint=SERVER&awssdk=v2",
			"s3://ships?endpoint=SERVER&disable_https=true",
			"s3://ships?endpoint=SERVER&dualstack=true",
			"s3://ships?endpoint=SERVER&fips=true",
			"s3://ships?endpoint=SERVER&hostname_immutable=true",
			"s3://ships?endpoint=SERVER&kmskeyid=x",
			"s3://ships?endpoint=SERVER&rate_limiter_capacity=-1",
			"s3://ships?endpoint=SERVER&rate_limiter_capacity=1",
			"s3://ships?endpoint=SERVER&region=",
			"s3://ships?endpoint=SERVER&request_checksum_calculation=when_supported",
			"s3://ships?endpoint=SERVER&response_checksum_validation=when_supported",
			"s3://ships?endpoint=SERVER&s3ForcePathStyle=true",
			"s3://ships?endpoint=SERVER&ssetype=AES256",
			"s3://ships?endpoint=SERVER&ssetype=aws:kms&kmskeyid=x",
			"s3://ships?endpoint=SERVER?x=1",
		},
		false: {
			"azblob://[::1]?storage_account=acme&localemu=true&protocol=http&domain=HOST",
			"azblob://a_b?storage_account=acme&localemu=true&protocol=http&domain=HOST",
			"azblob://ships%2Fx?storage_account=acme&localemu=true&protocol=http&domain=HOST",
			"azblob://ships?cdn=true&localemu=true&protocol=http&domain=HOST",
			"azblob://ships?cdn=x",
			"azblob://ships?domain=acme.invalid",
			"azblob://ships?localemu=true",
			"azblob://ships?localemu=true&protocol=http&domain=10.0.0.1",
			"azblob://ships?localemu=true&protocol=http&domain=HOST",
			"azblob://ships?localemu=x",
			"azblob://ships?protocol=http",
			"azblob://ships?protocol=x",
			"azblob://ships?storage_account=",
			"azblob://ships?storage_account=a&storage_account=b",
			"azblob://ships?storage_account=a-b",
			"azblob://ships?x=1",
			"gs://[::1]?endpoint=SERVER&anonymous=true",
			"gs://a_b?endpoint=SERVER&anonymous=true",
			"gs://ships%2Fx?endpoint=SERVER&anonymous=true",
			"gs://ships?&endpoint=SERVER",
			"gs://ships?anonymous=false&endpoint=SERVER",
			"gs://ships?anonymous=true&anonymous=false&endpoint=SERVER",
			"gs://ships?anonymous=true&endpoint=",
			"gs://ships?anonymous=true&endpoint=%2F",
			"gs://ships?anonymous=true&endpoint=SERVER",
			"gs://ships?anonymous=true&endpoint=SERVER/path",
			"gs://ships?anonymous=true&endpoint=SERVER?x=1",
			"gs://ships?anonymous=true&endpoint=ftp://127.0.0.1",
			"gs://ships?anonymous=true&endpoint=http://",
			"gs://ships?anonymous=true&endpoint=http://%5B::1",
			"gs://ships?anonymous=true&endpoint=http://127.0.0.1%00",
			"gs://ships?anonymous=true&endpoint=http://127.0.0.1:port",
			"gs://ships?x=1&endpoint=SERVER",
			"s3://[::1]?endpoint=SERVER",
			"s3://[::1]?endpoint=SERVER&anonymous=true",
			"s3://a_b?endpoint=SERVER",
			"s3://a_b?endpoint=SERVER&anonymous=true",
			"s3://ships%2Fx?endpoint=SERVER",
			"s3://ships%2Fx?endpoint=SERVER&anonymous=true",
			"s3://ships--use1-az1--x-s3?endpoint=SERVER",
			"s3://ships--use1-az1--x-s3?endpoint=SERVER&anonymous=true",
			"s3://ships?anonymous=true&endpoint=%2F",
			"s3://ships?anonymous=true&endpoint=127.0.0.1",
			"s3://ships?anonymous=true&endpoint=SERVER/path",
			"s3://ships?anonymous=true&endpoint=ftp://127.0.0.1",
			"s3://ships?anonymous=true&endpoint=http://",
			"s3://ships?anonymous=true&endpoint=http://%5B::1",
			"s3://ships?anonymous=true&endpoint=http://127.0.0.1%00",
			"s3://ships?anonymous=true&endpoint=http://127.0.0.1:port",
			"s3://ships?endpoint=%2F",
			"s3://ships?endpoint=127.0.0.1",
			"s3://ships?endpoint=SERVER&=",
			"s3://ships?endpoint=SERVER&accelerate=true&anonymous=true",
			"s3://ships?endpoint=SERVER&anonymous=",
			"s3://ships?endpoint=SERVER&anonymous=maybe",
			"s3://ships?endpoint=SERVER&anonymous=true&role=arn:aws:iam::1:role/x",
			"s3://ships?endpoint=SERVER&disable_https=x",
			"s3://ships?endpoint=SERVER&hostname_immutable=x",
			"s3://ships?endpoint=SERVER&nothing=1",
			"s3://ships?endpoint=SERVER&profile=nobody",
			"s3://ships?endpoint=SERVER&rate_limiter_capacity=99999999999999999999",
			"s3://ships?endpoint=SERVER&request_checksum_calculation=x",
			"s3://ships?endpoint=SERVER&role=arn:aws:iam::1:role/x&web_identity_token_file=/nowhere",
			"s3://ships?endpoint=SERVER&role=x",
			"s3://ships?endpoint=SERVER&role_duration=1h",
			"s3://ships?endpoint=SERVER&ssetype=none",
			"s3://ships?endpoint=SERVER&use_path_style=x",
			"s3://ships?endpoint=SERVER/path",
			"s3://ships?endpoint=ftp://127.0.0.1",
			"s3://ships?endpoint=http://",
			"s3://ships?endpoint=http://%5B::1",
			"s3://ships?endpoint=http://127.0.0.1%00",
			"s3://ships?endpoint=http://127.0.0.1:port",
		},
	} {
		for _, address := range addresses {
			t.Run(address, func(t *testing.T) {
				t.Parallel()
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				err := use(ctx, in.Replace(address))
				require.Equal(t, works, err == nil, "%v", err)
			})
		}
	}
}

// Large files are uploaded in a single request, because an interrupted multipart upload would leave its parts in the bucket.
func TestIntegrationLargeFilesAreUploadedInOneRequest(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	var writes []string
	b := openStore(t, func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPut || r.Method == http.MethodPost {
			writes = append(writes, r.Method+" "+r.URL.String())
		}
		return false
	})
	data := make([]byte, 20<<20)
	_, _ = rand.Read(data)
	require.NoError(t, b.Write(t.Context(), "f../part", data))
	require.Len(t, writes, 1, "multipart uploads must not be used")
	read, err := b.Read(t.Context(), "f../part")
	require.NoError(t, err)
	require.Equal(t, sumOf(data), sumOf(read))
}

// The Azure account key is used for the storage account named in the address, as the error message suggests.
func TestIntegrationAzureUsesTheAccountKey(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	signed := make(chan string, 10)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		signed <- r.Header.Get("Authorization")
		w.WriteHeader(http.StatusNotFound)
	}))
	t.Cleanup(server.Close)
	at := "&localemu=true&protocol=http&domain=" + strings.TrimPrefix(server.URL, "http://")
	for address, account := range map[string]string{"azblob://ships?storage_account=acme" + at: "acme", "azblob://ships?" + at[1:]: "test"} {
		_, err := openBucket(t, address).Read(t.Context(), "f/part")
		require.Error(t, err)
		require.True(t, strings.HasPrefix(<-signed, "SharedKey "+account+":"), address)
	}
}
