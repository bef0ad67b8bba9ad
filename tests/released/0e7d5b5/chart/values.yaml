# docs/operations/kubernetes.md explains how to install and operate this chart.

image:
  # There is no public image. Build the Dockerfile, and push the result to your registry.
  repository: atomix
  # Defaults to the chart's appVersion.
  tag: ""
  # A digest such as sha256:..., which takes precedence over the tag.
  digest: ""
  # Always, IfNotPresent or Never. If empty, Kubernetes chooses.
  pullPolicy: ""
  # Names of the secrets with which to pull the image.
  pullSecrets: []

# NAME, the prefix of all object names, is the release name followed by "-atomix", unless it already contains
# "atomix". nameOverride replaces that word, and fullnameOverride replaces all of NAME.
# Don't change either one after installing: the renamed servers would start with new, empty volumes.
nameOverride: ""
fullnameOverride: ""

# Pods beyond `voters` don't vote. To shrink the cluster, lower `voters` first, then `replicas` by one at a time.
# The leader can choose voters in different zones only with the feature gate PodTopologyLabelsAdmission.
replicas: 3
voters: 3

# Each server's CPU request.
cpu: 500m
# Each server's memory request and limit, such as 512Mi or 1.5Gi. A third of the limit is available for data.
memory: 3Gi
# Requests and limits in Kubernetes' usual form. They take precedence over `cpu` and `memory`.
resources: {}

# Kubernetes rejects changes to these in a StatefulSet. To grow the volumes, enlarge each claim, run
# `kubectl delete statefulset NAME --cascade=orphan`, and upgrade with the new size.
storage:
  size: 10Gi
  # Defaults to the cluster's default storage class.
  className: ""

tls:
  # Without TLS, the servers trust every process that reaches them.
  enabled: true
  # Defaults to NAME-tls.
  secret: ""
  # File names in the secret. If you set `caKey`, such as to ca.key, the servers issue their own certificates.
  # Otherwise they use `cert` and `key`. The pods may share one certificate that lists all their addresses.
  # $(POD) stands for the pod's name.
  ca: ca.pem
  caKey: ""
  cert: $(POD).pem
  key: $(POD).key

# A secret with an access token that has `manage` at `/`. If you use ACL rules without TLS, a server with an
# empty volume needs this token to join.
token:
  secret: ""
  key: token

# The HTTP API and the dashboard, behind the service NAME-http.
http:
  enabled: false
  port: 8700
  # Annotations for that service.
  annotations: {}

backup:
  enabled: false
  # In UTC.
  schedule: "0 3 * * *"
  keep: 14
  # The claim survives `helm uninstall`. If its class binds on first use, `helm --wait` waits for a backup.
  # Start one with `kubectl create job first-backup --from cronjob/NAME-backup`.
  storage:
    size: 20Gi
    className: ""
  tls:
    # Defaults to NAME-backup.
    secret: ""
    ca: ca.pem
    cert: backup.pem
    key: backup.key
  # A secret with an access token that has `manage` at `/`. The job needs it if you use ACL rules without TLS.
  token:
    secret: ""
    key: token
  # By default, the job requests 100m of CPU and gets as much memory as a server, because it loads the backup
  # to verify it.
  resources: {}
  priorityClassName: ""
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

monitoring:
  # Creates a PodMonitor for the Prometheus Operator.
  enabled: false
  # Labels by which your Prometheus selects monitors and rules.
  labels: {}
  # The next two cover all Atomix clusters, so set them in only one release.
  # Creates a PrometheusRule: --set-file monitoring.alerts=alerts.yml
  alerts: ""
  # Creates a ConfigMap for Grafana's sidecar: --set-file monitoring.dashboard=grafana.json
  dashboard: ""

# Settings of `atomix serve`. They take precedence over those that the chart derives.
settings:
  # Set this after the first start, so that empty volumes never form a second cluster.
  # expect-cluster: true
  # You can roll back an upgrade for this long, or until you run `atomix upgrade finish`.
  hold-upgrades: 24h

# For a restore: the pods mount their volumes but run no server, and the pod NAME-backups mounts the backups.
# After each change, delete the servers' pods, because a rollout can't proceed without a majority.
maintenance: false
# Lets `helm upgrade` stop a server while another one is down, which can cost the cluster its majority.
allowUnsafeRollout: false

# How long the cluster's DNS may return a pod's previous address. A new pod waits this long, plus 5 seconds,
# before it becomes ready, so this also sets the pause between two servers in a rollout.
dnsCacheSeconds: 30
# The cluster's DNS domain. The servers need it for the full host names of their services.
clusterDomain: cluster.local
# Listen on IPv6 as well as IPv4. Turn this off if the nodes' kernel doesn't support IPv6.
ipv6: true

# How the servers are assigned to nodes:
#   separate  Never puts two servers on one node.
#   shared    Allows servers to share a node. Use it for a trial on a single node.
#   balanced  The rule of chart 0.1.5: requires an even spread over `spreadOver`, but lets servers share a node.
# If empty, a new installation uses `separate`, and an upgrade keeps the placement that it has. `helm template`
# can't see an existing installation, so if you use it for one that started with 0.1.5, set `balanced`.
# For the same reason, preview an upgrade with --dry-run=server instead of --dry-run=client.
placement: ""
# Node labels over which the servers spread. This default list is only a preference, except with `balanced`.
# Any other list is a requirement, and a node that lacks one of its labels gets no server. An empty list
# turns spreading off, and makes `shared` the default placement.
spreadOver: [topology.kubernetes.io/zone, kubernetes.io/hostname]
# Each constraint replaces the one that `spreadOver` creates for the same label. `labelSelector` is optional.
topologySpreadConstraints: []
# Added to the rule of `placement`. The node affinity also applies to the backup job.
affinity: {}
# These two apply to all pods, including the backup job's.
nodeSelector: {}
tolerations: []
# The priority class of the servers.
priorityClassName: ""

# Labels and annotations for all objects and pods, except the servers' volume claims.
commonLabels: {}
commonAnnotations: {}
# Labels and annotations for all pods. You can't set app.kubernetes.io/name, which is the chart's selector.
podLabels: {}
podAnnotations: {}

# The service account of all pods. Atomix itself never calls the Kubernetes API.
serviceAccount:
  create: false
  # Defaults to NAME if `create` is true, and otherwise to the namespace's default account.
  name: ""
  annotations: {}
  # Whether to mount the account's API token in the pods.
  automount: false
# The user of the processes, and the group of the volumes. With null, the platform chooses, as OpenShift requires.
user: 10001

# Additions to the servers' pods, in Kubernetes' usual form. A variable replaces the chart's variable of the
# same name, except for POD and NS.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# The chart accepts these two values, but ignores them. A parent chart can use `enabled` as the dependency's
# condition, and Helm passes `global` to every subchart.
# enabled: true
# global: {}
