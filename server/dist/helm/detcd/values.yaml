# Every value with its default. values.schema.json refuses what is not here, so that a misspelled name is an error.

image:
  # Where the cluster finds the image (docs/installation.md#container-image). Must be given: nobody publishes one yet.
  repository: ""
  # Without one it is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent

# Names of secrets with which the image is pulled: [{name: registry}].
imagePullSecrets: []

# How many members: an odd number. To change it later is a step of its own: README.md, "More members, and fewer".
replicaCount: 3

# What a member with an empty volume does. With `new` it asks all other members, bootstraps a cluster only if none of them has
# one, and otherwise joins theirs. With `existing` it never bootstraps. Members that have data ignore this value.
initialClusterState: new

# More flags for each member, as `detcd --help` has them: ["--auto-compaction-retention=1h"]. No secrets: whoever may list pods
# reads them.
extraArgs: []

tls:
  # For clients. The secret has tls.crt, tls.key and ca.crt, as cert-manager makes it; README.md says which names must be in it.
  # Without a secret the port is without TLS.
  clients:
    secretName: ""
    # Only those are served that show a certificate which ca.crt has signed.
    requireCertificate: true
  # For members among each other, who always show each other their certificates. Decide before the first start: the members' URLs
  # are kept with the data.
  peers:
    secretName: ""

service:
  # How clients reach it: ClusterIP, NodePort or LoadBalancer.
  type: ClusterIP
  annotations: {}

persistence:
  # Five times the data and 256 MiB (docs/tuning.md#disk-space), of which there may be 2 GB unless --quota-backend-bytes says
  # otherwise. Cannot be changed here later: StatefulSets do not allow it.
  size: 12Gi
  # Every write waits for this disk. Without a name it is the cluster's default class.
  storageClass: ""

# All data is in memory, with its history since the last compaction. A limit on memory ends a member that grows beyond it.
resources:
  requests:
    cpu: 250m
    memory: 512Mi

# Over what members are spread, without the selector, which is added. `DoNotSchedule` rather leaves one out.
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway

# Where pods may run, as Kubernetes has it.
affinity: {}
nodeSelector: {}
tolerations: []

# Of the pods. The group is given the volume when it is new; later its files are left as they are.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# Of each container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

backup:
  # Saves a snapshot of one member into a volume of its own, looks through it, and removes old ones.
  enabled: false
  # As cron has it, in the time zone of the cluster's controller.
  schedule: "17 * * * *"
  # A job that runs or stays pending for longer is stopped, so that the next one can start.
  deadlineSeconds: 3000
  # How many are kept at most. The oldest are removed earlier when the volume runs low on space.
  keep: 24
  size: 10Gi
  storageClass: ""
  # A secret with `username` and `password`, of a user with the role root: needed once auth is enabled.
  userSecretName: ""
  # Removes old files: the member's image has no shell.
  shellImage: docker.io/library/busybox:1.37

# For Prometheus' operator, whose kinds must be there. Without it: /metrics on port 2381 of every member.
serviceMonitor:
  enabled: false
  interval: 30s
  # By which Prometheus finds it.
  labels: {}
