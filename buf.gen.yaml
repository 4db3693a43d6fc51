version: v2
clean: true
inputs:
  - directory: .
    # Imported from go.etcd.io/etcd/api/v3.
    exclude_paths:
      - proto/etcd/api
managed:
  enabled: true
  disable:
    - file_option: go_package
      path: etcd/api
  override:
    - file_option: go_package_prefix
      value: github.com/flotillakv/flotilla/proto/gen
    # Go lets nobody outside proto/gen/flotilla import a path with "internal" in it.
    - file_option: go_package
      path: flotilla/internal/v1
      value: github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1
    - file_option: go_package
      path: flotilla/internal/v1/services.proto
      value: github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc
plugins:
  - local: ["go", "tool", "-modfile=ops/tools/go.mod", "protoc-gen-go"]
    out: proto/gen
    opt: module=github.com/flotillakv/flotilla/proto/gen
  # It is protoc-gen-connect-go, with clients that are a fifth as large.
  - local: ["go", "run", "-modfile=ops/tools/go.mod", "./proto/unary/generate"]
    out: proto/gen
    # Served by grpc-go.
    exclude_types:
      - v3lockpb.Lock
      - v3electionpb.Election
      - flotilla.internal.v1.LinkService
      - flotilla.internal.v1.MembershipService
      - flotilla.internal.v1.PeerService
      - flotilla.internal.v1.QuotaService
      - flotilla.internal.v1.ReportService
      - flotilla.internal.v1.TopService
    opt:
      - module=github.com/flotillakv/flotilla/proto/gen
      - simple
  - local: ["go", "tool", "-modfile=ops/tools/go.mod", "protoc-gen-go-grpc"]
    out: proto/gen
    # Served by grpc-go, between nodes.
    types:
      - flotilla.internal.v1.LinkService
      - flotilla.internal.v1.MembershipService
      - flotilla.internal.v1.PeerService
      - flotilla.internal.v1.QuotaService
      - flotilla.internal.v1.ReportService
      - flotilla.internal.v1.TopService
    opt: module=github.com/flotillakv/flotilla/proto/gen
