package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

// apiServer is a control plane that is a real kube-apiserver.
type apiServer struct {
	url    string
	client *http.Client
}

func startAPIServer(ctx context.Context, s *site, plane int, at store) (*apiServer, error) {
	address, own := s.address(ctx), s.authority.server
	host, port, _ := strings.Cut(address, ":")
	p, err := s.start(fmt.Sprint("kube-apiserver-", plane), s.command(ctx, s.apiServer,
		"--etcd-servers", strings.Join(at.Endpoints, ","), "--etcd-cafile", at.CA, "--etcd-certfile", at.Cert, "--etcd-keyfile", at.Key,
		"--etcd-compaction-interval", s.compact.String(),
		"--bind-address", host, "--advertise-address", host, "--secure-port", port, "--endpoint-reconciler-type", "none",
		"--tls-cert-file", own.Cert, "--tls-private-key-file", own.Key, "--client-ca-file", own.CA, "--service-cluster-ip-range", "10.0.0.0/24",
		"--service-account-issuer", "https://issuer.invalid", "--service-account-key-file", own.Key, "--service-account-signing-key-file", own.Key))
	if err != nil {
		return nil, err
	}
	tlsConfig, err := own.clientConfig()
	if err != nil {
		return nil, err
	}
	a := &apiServer{url: "https://" + address, client: &http.Client{Transport: &http.Transport{TLSClientConfig: tlsConfig, ForceAttemptHTTP2: true}}}
	return a, p.await(ctx, func(ctx context.Context) error {
		if _, err := call(ctx, a.client, http.MethodGet, a.url+"/readyz", ""); err != nil {
			return err
		}
		return a.call(ctx, 0, time.Now())
	})
}

// call renews a lease, or reads it.
func (a *apiServer) call(ctx context.Context, n int, _ time.Time) (err error) {
	lease := a.url + "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/planes"
	if n%2 == 1 {
		_, err = call(ctx, a.client, http.MethodGet, lease, "")
		return err
	}
	_, err = call(ctx, a.client, http.MethodPatch, lease+"?fieldManager=planes",
		fmt.Sprintf(`{"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "planes"}, "spec": {"leaseTransitions": %d}}`, n))
	return err
}

// call sends an HTTP request. A body is sent as a Kubernetes server-side apply.
func call(ctx context.Context, client *http.Client, method, url, body string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if body != "" {
		request.Header.Set("Content-Type", "application/apply-patch+yaml")
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %s: %.300s", url, response.Status, answer)
	}
	return answer, err
}
