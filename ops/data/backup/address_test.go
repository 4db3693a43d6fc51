package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAddresses(t *testing.T) {
	t.Parallel()
	home, err := os.UserHomeDir()
	require.NoError(t, err)
	for text, want := range map[string]string{
		"backups":                             "backups",
		"backups/":                            "backups",
		"./a/../my backups//":                 "my backups",
		"/var/backups":                        "/var/backups",
		".":                                   ".",
		"~/backups":                           filepath.Join(home, "backups"),
		"~":                                   home,
		"./~":                                 "./~",
		"./C:/backups":                        "./C:/backups",
		"file:///var/my%20backups/":           "/var/my backups",
		"FILE://localhost/var":                "/var",
		"s3://ships":                          "s3://ships",
		"S3://ships/":                         "s3://ships",
		"s3://ships//a/./b/":                  "s3://ships/a/b",
		" s3://ships/a b ":                    "s3://ships/a%20b",
		"s3://ships/a?region=eu-west-1":       "s3://ships/a?region=eu-west-1",
		"gs://ships/backups":                  "gs://ships/backups",
		"azblob://ships?storage_account=acme": "azblob://ships?storage_account=acme",
	} {
		a, err := ParseAddress(text)
		require.NoError(t, err, text)
		require.Equal(t, want, a.String(), text)
	}
	for text, want := range map[string]string{
		"":                         "is empty: expected a path, s3://BUCKET/PREFIX",
		" \t":                      "is empty",
		"backups\r":                "a control character",
		`C:\backups`:               "is a Windows path",
		"d:/backups":               "is a Windows path",
		`\\server\backups`:         "is a Windows path",
		"~anna/backups":            "use the full path",
		"s3:ships/backups":         "has no // after the colon",
		"s3:/ships":                "has no // after the colon",
		"s3://":                    "has no bucket name",
		"s3:///backups":            "has no bucket name",
		"s3://minio:9000/ships":    "s3://BUCKET/PREFIX?endpoint=http://minio:9000",
		"s3://key:secret@ships":    "must not contain a password",
		"s3://ships/#1":            "escape it as %23",
		"s3://ships/%zz":           "invalid address",
		"file://server/backups":    "is on another machine",
		"file://backups":           "is on another machine",
		"https://ships.s3.aws.com": "unsupported backup location https://ships.s3.aws.com: expected a path",
	} {
		_, err := ParseAddress(text)
		require.ErrorContains(t, err, want, text)
		require.NotContains(t, err.Error(), "secret")
	}
}

// The Folder method joins a backup location and a folder name into an address. The Split function must recover both from that address.
func TestAddressesOfFolders(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"backups", "/", ".", "s3://ships", "s3://ships/a/b?region=eu-west-1"} {
		place, err := ParseAddress(text)
		require.NoError(t, err)
		folder := place.Folder("acme.live.1")
		require.Contains(t, folder.String(), "acme.live.1")
		again, name := folder.Split()
		require.Equal(t, "acme.live.1", name)
		require.Equal(t, place, again)
	}
	here, err := os.Getwd()
	require.NoError(t, err)
	place, name := Address{dir: "."}.Split()
	require.Equal(t, here, place.Folder(name).String())
	for _, top := range []string{"/", "s3://ships"} {
		a, err := ParseAddress(top)
		require.NoError(t, err)
		_, name := a.Split()
		require.Empty(t, name)
	}
}

// Every accepted address survives a round trip through String.
func FuzzAddress(f *testing.F) {
	for _, text := range []string{"backups", "~/x", "./s3:/x", "s3://ships/a b?region=x&endpoint=http://x", "file:///%7E", "gs://A/%2f", "azblob://[::1]/x", "./ "} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		a, err := ParseAddress(text)
		if err != nil {
			return
		}
		shown := a.String()
		again, err := ParseAddress(shown)
		require.NoError(t, err, "%q", shown)
		require.Equal(t, a, again)
		if place, folder := a.Folder("acme.live.1").Split(); !strings.HasPrefix(shown, "..") {
			require.Equal(t, "acme.live.1", folder)
			require.Equal(t, a, place)
		}
	})
}
