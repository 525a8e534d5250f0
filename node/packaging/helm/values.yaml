# The values of the Flotilla chart. docs/operating/kubernetes.md describes how to install and operate it.
# You must set `image.repository` and a source of certificates. You must also set a password, or disable the user `default`.

image:
  # The image that you have built from node/packaging/Containerfile and pushed.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of Secrets with credentials for the registry.
  pullSecrets: []

# The name of the StatefulSet and the prefix of all other names. The default is RELEASE-flotilla.
# It cannot be changed later.
fullnameOverride: ""
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

# The number of nodes. Decommission a node before you lower it.
replicas: 3

# Set either `certManager.enabled` and `clusterId`, or `tls.secret`.
certManager:
  # Have cert-manager create a CA for this cluster, and issue all certificates.
  enabled: false
  # Further DNS names under which Redis clients reach the nodes.
  hosts: []
# The cluster's ID, from `openssl rand -hex 16`. It cannot be changed later.
clusterId: ""
tls:
  # The name of a Secret with the keys ca.crt, node-any.crt, node-any.key, admin.crt and admin.key, and for backups
  # also backup.crt and backup.key. Each pod mounts only the keys that it needs. ca.crt contains the cluster's ID.
  secret: ""

redis:
  # Set either the password of the user `default`, or the name of a Secret that has it under the key `password`.
  # With `options: {resp.default_user: false}`, the nodes get no password, and you need neither value.
  password: ""
  passwordSecret: ""
  # Serve Redis clients with TLS on port 6381.
  tls: true
  # Serve Redis clients without TLS on port 6380.
  plainText: false
  # The name of a Secret with tls.crt and tls.key, to present to Redis and HTTP clients instead of the nodes' certificate.
  serverSecret: ""

http:
  # Serve the probes and the metrics over HTTPS.
  tls: false

# Further options of the nodes, by their keys in docs/reference/config.md. An example is `storage.cache_bytes: 1GiB`.
options: {}

# The time for which a stopping node keeps serving, so that the Service can stop sending it new clients.
stopDelaySeconds: 5

# The label of the pod from which a node takes its zone. From version 1.35 on, Kubernetes copies this label from the
# machine. The node has no zone if this value is empty, or if the pod lacks the label.
zoneLabel: topology.kubernetes.io/zone

# The volume of each node. To change the size later, follow "Enlarge the volumes" in docs/operating/kubernetes.md.
storage:
  size: 20Gi
  # The default is the cluster's default class.
  className: ""

# Further volumes of the nodes, in the syntax of Kubernetes. The option `certs.client_ca` needs a volume with a Secret,
# and `storage.log_dir` needs a claim template. Kubernetes does not allow the claim templates to change later.
extraVolumes: []
extraVolumeClaimTemplates: []
extraVolumeMounts: []

# A node sizes its caches from the memory limit. This one is enough for about 50 GB of data.
# See docs/operating/sizing.md.
resources:
  requests:
    cpu: "1"
    memory: 1536Mi
  limits:
    memory: 1536Mi

# With `required`, two nodes never share a machine. `preferred` allows that, for a trial on fewer machines.
antiAffinity: required
# These three values apply to all pods.
nodeSelector: {}
tolerations: []
# The user and group of the image. Set the three IDs to null if your platform assigns them.
podSecurityContext:
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999

# These three values apply only to the nodes.
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# The Service for Redis clients.
service:
  type: ClusterIP
  annotations: {}

podMonitor:
  # Create a PodMonitor, with which the Prometheus Operator scrapes the nodes.
  enabled: false
  # The labels by which your Prometheus selects its PodMonitors.
  labels: {}
  # Fields that are added to its endpoint or replace those of the chart, such as `interval`, `basicAuth` or `tlsConfig`.
  endpoint: {}

init:
  # Run a Job that creates the cluster unless it exists, and adds the user for backups.
  enabled: true

# These three values apply to the Jobs and to the pod of the continuous backup. A full backup can hold 960 MiB of parts.
jobResources:
  requests:
    cpu: 100m
    memory: 1280Mi
# A Job never completes beside a sidecar that keeps running, so turn off the sidecar of a service mesh here.
jobPodAnnotations: {}
jobPodLabels: {}

backup:
  # Create CronJobs that take full backups, and that verify and prune them.
  enabled: false
  # Set either s3://BUCKET/PREFIX, or the name of a PersistentVolumeClaim that holds the backups.
  repository: ""
  claim: ""
  # The name of a Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID.
  envSecret: ""
  # The name of a Secret whose key ca.crt has the CA of the S3 server.
  caSecret: ""
  # The service account of the Jobs, for use with --s3-instance-role.
  serviceAccountName: ""
  # Flags for all commands, such as --s3-endpoint=URL.
  repositoryFlags: []
  # Flags for `backup create` and `backup follow`, such as --recipient=age1..., --users or --rate=100MB.
  createFlags: []
  schedule: "0 2 * * *"
  # The interval of `schedule`. A backup counts as late after 1.5 intervals.
  expectEvery: 24h
  # An empty schedule turns off verifying and pruning.
  pruneSchedule: "0 4 * * *"
  # The time for which backups are kept.
  keep: 14d
  # The time after which a Job of either CronJob is stopped, so that the next one can start. It includes the retries and
  # the time for which the pod is pending.
  deadlineSeconds: 82800
  follow:
    # Back up continuously with a Deployment, instead of on `schedule`. A `claim` must then allow ReadWriteMany.
    enabled: false
    # The interval between two backups, and the interval by which a backup counts as late.
    every: 1m
    expectEvery: 5m
    # Flags that only `backup follow` gets, such as --keep-changes=12h.
    flags: []
  # Further volumes of the pods that use the repository, such as one with the AWS configuration files.
  extraVolumes: []
  extraVolumeMounts: []

restore:
  # Render a Job that restores from the repository in `backup`. This works only with `helm template`.
  enabled: false
  # The name of a Secret whose key identity.txt decrypts the backups.
  identitySecret: ""
  # Flags for `restore`, such as --users or --at=2026-12-27T14:02:00Z.
  flags: []
