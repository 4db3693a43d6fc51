# An example for Prometheus: docs/operate/monitoring.md explains it. Operators need the first job, tenants the second.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

scrape_configs:
  # The ops port of every node, gateways included. Start the nodes with a --listen-ops that Prometheus can reach.
  - job_name: flotilla
    scheme: https
    tls_config:
      ca_file: ca.crt
    static_configs:
      - targets: [n1.example.com:7703, n2.example.com:7703, n3.example.com:7703]
        labels:
          cluster: production

  # One tenant, with its own credential. Every node returns the same metrics, so one target is enough: the load balancer.
  - job_name: flotilla-tenant
    scheme: https
    metrics_path: /v1/metrics
    authorization:
      credentials_file: tenant.key
    tls_config:
      ca_file: ca.crt
    static_configs:
      - targets: [flotilla.example.com:7700]
        labels:
          cluster: production
