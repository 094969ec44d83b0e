# See docs/kubernetes.md.

image:
  # Required: where you have pushed the image that the Containerfile builds.
  repository: ""
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# 1, or at least 3. Change it with helm upgrade, which also moves the data.
replicas: 3

# redis: every database is linearizable, and a client for one Redis server works. dynamo: database 0 is leaderless.
# It cannot change after the installation.
profile: redis

# Worker processes in each pod. Request one CPU for each.
workers: 1

# The settings of linearizable databases, by number, as for clockwise database set. See docs/caches.md. For example:
#   databases:
#     "0": {maxmemory: 512mb, maxmemory-policy: allkeys-lru}
databases: {}

# Further lines of configuration, with their section headers. A change restarts the pods one at a time.
config: ""

# A Secret with the keys password (for clients) and secret (for nodes). Empty: the chart generates one.
# While you change the secret, it also has the key secret_alternate.
existingSecret: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It turns on TLS for clients and between nodes.
  existingSecret: ""
  # Which connections may still be without TLS. To turn TLS on in a running cluster, set both, then incoming, then none.
  plaintext: none

# The numeric user and group of the pods. The group also owns the volumes. auto: the platform assigns it, as OpenShift does.
user: 7379
group: 7379

persistence:
  size: 10Gi
  # Empty: the default class.
  storageClass: ""

# The sizes of the buffers follow the memory limit.
resources:
  requests:
    cpu: 1
    memory: 2Gi
  limits:
    memory: 2Gi

# How strictly the pods are spread: DoNotSchedule or ScheduleAnyway.
spread:
  hosts: ScheduleAnyway
  zones: ScheduleAnyway

# How long a deleted pod keeps serving while the other nodes are not yet in sync.
safeStopSeconds: 120

service:
  type: ClusterIP
  annotations: {}

# Needs the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

# A pod that adds recovery points to an archive. See docs/unattended-backups.md.
backup:
  enabled: false
  # Either rclone:REMOTE:PATH, or a PersistentVolumeClaim for the archive.
  archive: ""
  existingClaim: ""
  # A Secret whose keys become environment variables, such as RCLONE_CONFIG_REMOTE_TYPE.
  existingSecret: ""
  every: 10s
  keep: 7d
  # An ACL user, whose password is the key CLOCKWISE_PASSWORD of that Secret. Empty: the default user.
  user: ""
  # For storage that authorizes the pod's identity.
  serviceAccountName: ""
  # Further options of clockwise backup.
  extraArgs: []
  resources:
    requests:
      cpu: 100m
      memory: 256Mi

clusterDomain: cluster.local
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
