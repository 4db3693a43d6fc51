package clouds

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"gocloud.dev/blob/azureblob"

	"github.com/flotillakv/flotilla/ops/data/buckets"
)

func openAzure(ctx context.Context, u *url.URL) (buckets.Store, error) {
	usual := azureblob.NewDefaultServiceURLOptions()
	account := cmp.Or(u.Query().Get("storage_account"), usual.AccountName)
	if account == "" {
		return nil, errors.New("no storage account is set: add ?storage_account=NAME, or set AZURE_STORAGE_ACCOUNT")
	}
	opener := azureblob.URLOpener{MakeClient: azureblob.NewDefaultClient, ServiceURLOptions: *usual}
	if key := os.Getenv("AZURE_STORAGE_KEY"); key != "" && (usual.AccountName != "" || usual.SASToken == "") {
		opener.MakeClient = func(service azureblob.ServiceURL, name azureblob.ContainerName) (*container.Client, error) {
			return azureContainer(service, name, account, key)
		}
	}
	bucket, err := opener.OpenBucketURL(ctx, u)
	return blobs{bucket}, err
}

// azureContainer is a client that has the key of an account. The library takes the key only for the account of the environment, and not for
// the one that the address names.
func azureContainer(service azureblob.ServiceURL, name azureblob.ContainerName, account, key string) (*container.Client, error) {
	credential, err := container.NewSharedKeyCredential(account, key)
	if err != nil {
		return nil, fmt.Errorf("AZURE_STORAGE_KEY is not an account key: %w", err)
	}
	at, err := url.JoinPath(string(service), url.PathEscape(string(name)))
	if err != nil {
		return nil, err
	}
	return container.NewClientWithSharedKeyCredential(at, credential, nil)
}
