package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/placement/catalog"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// certificateHandler serves flotilla.admin.v1.CertificateService.
type certificateHandler struct{ catalog *catalog.Catalog }

// ListCertificates implements CertificateService.
func (h certificateHandler) ListCertificates(ctx context.Context, _ *adminv1.ListCertificatesRequest) (*adminv1.ListCertificatesResponse, error) {
	records, err := h.catalog.Records(ctx)
	if err != nil {
		return nil, err
	}
	all := make(map[string]*adminv1.Certificate)
	find := func(fingerprint string) *adminv1.Certificate {
		if all[fingerprint] == nil {
			all[fingerprint] = &adminv1.Certificate{Fingerprint: fingerprint}
		}
		return all[fingerprint]
	}
	for _, node := range records.Directory.GetNodes() {
		for _, own := range node.GetCertificates() {
			if c := find(own.GetKeyFingerprint()); node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED {
				c.RemovedNodes = append(c.RemovedNodes, node.GetName())
			} else {
				c.Nodes = append(c.Nodes, node.GetName())
			}
		}
	}
	for fingerprint, at := range records.Directory.GetRevocations().GetTimesMs() {
		find(fingerprint).RevokeTime = timestamppb.New(time.UnixMilli(int64(at)))
	}
	response := &adminv1.ListCertificatesResponse{}
	for _, fingerprint := range slices.Sorted(maps.Keys(all)) {
		c := all[fingerprint]
		slices.Sort(c.Nodes)
		slices.Sort(c.RemovedNodes)
		c.Nodes, c.RemovedNodes = slices.Compact(c.Nodes), slices.Compact(c.RemovedNodes)
		response.Certificates = append(response.Certificates, c)
	}
	return response, nil
}

// RevokeCertificate implements CertificateService.
func (h certificateHandler) RevokeCertificate(ctx context.Context, req *adminv1.RevokeCertificateRequest) (*adminv1.RevokeCertificateResponse, error) {
	return &adminv1.RevokeCertificateResponse{}, h.catalog.RevokeCertificate(ctx, req.GetFingerprint())
}

// UnrevokeCertificate implements CertificateService.
func (h certificateHandler) UnrevokeCertificate(ctx context.Context, req *adminv1.UnrevokeCertificateRequest) (*adminv1.UnrevokeCertificateResponse, error) {
	return &adminv1.UnrevokeCertificateResponse{}, h.catalog.UnrevokeCertificate(ctx, req.GetFingerprint())
}
