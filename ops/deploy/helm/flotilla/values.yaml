# The manual is docs/operate/helm.md.

image:
  # The image is not published: push it to your own registry, and set it here.
  repository: ghcr.io/flotillakv/flotilla
  # Default: the chart's appVersion.
  tag: ""
  # sha256:..., which is used instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# The number of pods: 3 or more, or 1 for a trial. Change it with helm upgrade, never with kubectl scale.
replicas: 3
# How many pods hold each shard: 3, 5 or 7. It is read when the cluster is created.
replication: 3

persistence:
  # Nodes cannot run without volumes, so false is rejected.
  enabled: true
  size: 20Gi
  # "" is the default class, and "-" is for volumes that have no class.
  storageClass: ""
  # Check at install that the class exists. This requires permission to list StorageClasses.
  checkClass: true
  # What happens to the volumes of pods that a scale-down removes: Retain or Delete. An uninstall keeps all volumes.
  whenScaled: Retain

# A node takes a quarter of its memory limit as cache, and up to 1.5 GiB for callers that read slowly.
# There is no CPU limit, because a throttled leader delays all its shards.
resources:
  requests:
    cpu: "1"
    memory: 3Gi
  limits:
    memory: 3Gi

# How strictly the pods are kept apart: required or preferred.
spread:
  machines: required
  # With required, pods only run on machines that have the label topology.kubernetes.io/zone.
  zones: preferred
  # For a Kubernetes cluster that spans regions. With preferred or required, pods are spread by the label
  # topology.kubernetes.io/region, and nodes use it as their --region.
  regions: ignored

tls:
  # Where the certificate of all ports comes from: helm (generated at install), certManager or secret.
  source: helm
  # Additional host names and IP addresses in the certificate, for helm and certManager.
  extraNames: []
  extraIPs: []
  helm:
    days: 1825
    # Raise it to get a new certificate from the same CA.
    generation: 1
  certManager:
    # An issuer that fills in ca.crt, as {name: ..., kind: ClusterIssuer}. Default: a dedicated CA for this release.
    # Whoever can get a certificate from it for both server and client use can act as a node.
    issuerRef: {}
    duration: 2160h
    # Nodes warn 30 days before expiry.
    renewBefore: 1080h
  # For the source secret: a Secret with tls.crt, tls.key and ca.crt.
  existingSecret: ""

operator:
  # A Secret whose key "token" holds the first operator's credential. Default: generated at install.
  existingSecret: ""

# The etcd port. Kubernetes control planes log in with client certificates: see docs/migrate/kubernetes.md.
etcd:
  # The host name that etcd clients use. The port's certificate must be valid for it. Default: each pod's own name.
  host: ""
  # A Secret with the port's own tls.crt and tls.key. Default: the certificate of the other ports.
  tlsSecret: ""
  # A Secret whose ca.crt signs the certificates of etcd clients. Do not use the nodes' CA. Default: no client certificates.
  clientCASecret: ""

# The SQS protocol, on port 9324: see docs/migrate/sqs.md.
sqs:
  enabled: false
  # The region in queue ARNs. Clients can use any region. Default: us-east-1.
  region: ""

# The addresses at which browsers reach the cluster, such as https://kv.example.com. Single sign-on requires them:
# see docs/operate/sso.md.
publicURLs:
  api: ""
  ops: ""

backup:
  # s3://..., gs://..., azblob://..., or /backups with existingClaim. Default: no backups.
  to: ""
  every: 1h
  # 0 keeps them forever.
  keepWithin: 30d
  # Bytes per second, such as 20MB/s. Default: as for flotilla serve.
  rate: ""
  # age public keys.
  encryptTo: []
  # A Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID.
  # Without one, the service account's cloud identity is used.
  existingSecret: ""
  # For gs://, the key of that Secret that holds the credentials file.
  googleCredentialsKey: ""
  # A ReadWriteMany claim, which is mounted at /backups.
  existingClaim: ""

# Allow an upgrade to restart pods while another pod is not ready, which can cause an outage. Set it for one upgrade only.
upgradeWithPodsDown: false

# The Jobs that drain and remove nodes when replicas changes.
scaling:
  # Turn them off for tools that only render the chart, and run flotilla node scale yourself.
  hooks: true
  # Scale down even if the pods that stay are in fewer zones or regions.
  fewerZones: false
  # How long a Job waits while nothing changes.
  giveUpAfter: 5m

service:
  type: ClusterIP
  # For NodePort and LoadBalancer. Local keeps the source address, which allow-lists need. Default: Cluster.
  externalTrafficPolicy: ""
  annotations: {}

serviceAccount:
  create: true
  # Default: the name of the StatefulSet.
  name: ""
  annotations: {}

podDisruptionBudget:
  enabled: true

# For the Prometheus operator.
podMonitor:
  enabled: false
  interval: 30s
  labels: {}

logLevel: info
logFormat: json
# Additional flags for flotilla serve, as --name=value.
extraArgs: []
extraEnv: []
# Additional ports for the pods and the Services, as {name: leases, port: 2381}, for listeners that extraArgs opens.
extraPorts: []
# Additional volumes for the node pods, in Kubernetes syntax.
extraVolumes: []
extraVolumeMounts: []

fullnameOverride: ""
clusterDomain: cluster.local
# For the pods of both nodes and Jobs.
podAnnotations: {}
podLabels: {}
nodeSelector: {}
nodeAffinity: {}
tolerations: []
priorityClassName: ""

# Where the platform chooses the user, set the three numbers to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
