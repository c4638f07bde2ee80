# All values and their defaults. values.schema.json rejects unknown names, so a misspelled name is an error.

image:
  # Image repository (docs/installation.md#container-image). Required: no image is published yet.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent

# Secrets for pulling the image, such as [{name: registry}].
imagePullSecrets: []

# Number of members; use an odd number. Changing it later also requires a membership change: see "Scaling" in README.md.
replicaCount: 3

# Behaviour of a member with an empty volume. With `new`, it queries all other members, bootstraps a cluster only if
# none of them has one, and otherwise joins theirs. With `existing`, it never bootstraps. Members that have data ignore
# this value.
initialClusterState: new

# A member that has lost its volume rejoins the cluster under a new ID (--auto-rejoin).
autoRejoin: true

# Compact the oldest history before it fills the quota, the memory limit or the volume (--compact-on-pressure). With null, `helm install`
# turns it on and an upgrade keeps the release's setting. Tools that only render the chart cannot tell them apart, so set it there.
compactOnPressure: null

auth:
  # A Secret with the root user's password. A new cluster then enables authentication before it serves; an existing one is unchanged.
  secretName: ""
  passwordKey: password

# After an upgrade or a rollback, a Job restarts the outdated members in a safe order. Without it, delete the pods yourself.
automaticRollout: true
# The Job fails if the rollout takes longer.
rolloutDeadlineSeconds: 1800

# Additional flags for each member (see `detcd --help`), such as ["--auto-compaction-retention=1h"]. Do not put secrets
# here: anyone who can list pods can read them.
extraArgs: []

tls:
  # Client TLS. The Secret holds tls.crt, tls.key and ca.crt, as cert-manager creates them; README.md lists the required
  # names. Without a Secret, the client port is plaintext.
  clients:
    secretName: ""
    # Require a client certificate signed by ca.crt (mTLS).
    requireCertificate: true
  # Peer TLS, which is always mutual. Set it before the first start: the peer URLs are stored with the data.
  peers:
    secretName: ""

service:
  # Type of the client Service: ClusterIP, NodePort or LoadBalancer.
  type: ClusterIP
  annotations: {}

persistence:
  # Allow at least three times the quota plus 512 MiB (docs/tuning.md#disk-space). The quota is 2 GiB unless
  # --quota-backend-bytes is set. StatefulSets do not allow changing this value later.
  size: 12Gi
  # Write latency depends on this disk. Empty selects the default StorageClass.
  storageClass: ""

# Keys are in memory and values on disk; see docs/tuning.md. A memory limit becomes the member's memory budget.
resources:
  requests:
    cpu: 250m
    memory: 512Mi

# How members are spread; the chart adds the label selector. `DoNotSchedule` leaves a pod pending rather than violate
# the constraint.
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway

# Standard Kubernetes scheduling settings.
affinity: {}
nodeSelector: {}
tolerations: []

# Pod security context. fsGroup takes ownership of a new volume; existing files are not changed on later starts.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# Security context of each container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

backup:
  # Periodically save a snapshot of one member to a separate volume, verify it and remove old ones.
  enabled: false
  # Cron schedule, in the time zone of the Kubernetes controller manager.
  schedule: "17 * * * *"
  # A job that runs or stays pending for longer is stopped, so that the next one can start.
  deadlineSeconds: 3000
  # Maximum number of backups. The oldest are removed earlier when the volume runs low on space.
  keep: 24
  size: 10Gi
  storageClass: ""
  # A Secret with the `username` and `password` of a user with the root role. Required once authentication is enabled.
  userSecretName: ""
  # Image for removing old backups, because the detcd image has no shell.
  shellImage: docker.io/library/busybox:1.37
  # Continuous backup with point-in-time restore (docs/backup.md). It is independent of the periodic job above, but uses
  # its userSecretName, and its size and storageClass for a volume of its own.
  continuous:
    enabled: false
    # s3://BUCKET/PREFIX. Empty stores the archive in a volume.
    archive: ""
    # The archive's directory in that volume.
    directory: archive
    # A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION, and AWS_ENDPOINT_URL for a service other than AWS.
    s3SecretName: ""
    # An existing ServiceAccount for the archiver's pod, for example one that is bound to an IAM role.
    serviceAccountName: ""
    # How far back the archive can be restored. Lowering it needs --shorten-retention in extraArgs.
    retention: 24h
    snapshotInterval: 1h
    # More flags of `detcd backup`, such as --encrypt-to=KEY or --retention-count=N.
    extraArgs: []
    resources: {}

# See "Restoring" in README.md.
restore:
  # Arguments of `detcd recover restore`, such as [--archive=/backups/archive]. While they are set, no member runs.
  args: []
  # A claim to mount at /backups. It may be in any zone.
  claimName: ""
  # A Secret with the private key of an encrypted archive, to mount at /etc/detcd/identity.
  identitySecretName: ""
  # A step that runs or stays pending for longer fails, whatever Helm's --timeout is.
  deadlineSeconds: 3600

# Requires the Prometheus Operator's CRDs. Without the operator, scrape /metrics on port 2381 of every member.
serviceMonitor:
  enabled: false
  interval: 30s
  # Labels by which Prometheus selects the ServiceMonitor.
  labels: {}
