image:
  # There is no public image: build the Dockerfile, and push it to your registry.
  repository: atomix
  # The chart's appVersion, if empty.
  tag: ""
  # Names of secrets.
  pullSecrets: []

# Pods beyond `voters` stand by. Lower `voters` first, and then `replicas` by one at a time.
replicas: 3
voters: 3
cpu: 500m
# Request and limit, in Mi or Gi. The quota `max-state-memory` is a third of it.
memory: 3Gi

# Kubernetes refuses to change these in a StatefulSet. To grow, enlarge each claim, run
# `kubectl delete statefulset NAME --cascade=orphan`, and upgrade with the new size.
storage:
  size: 10Gi
  # The cluster's default class, if empty.
  className: ""

tls:
  # Without TLS, the servers trust every process that reaches them.
  enabled: true
  # NAME-tls, if empty. NAME is the release's name, followed by "-atomix" unless it contains that word.
  secret: ""
  # Files in the secret. The pods may share one certificate that names all their addresses.
  ca: ca.pem
  cert: $(POD).pem
  key: $(POD).key

# The HTTP API and the dashboard, behind the service NAME-http.
http:
  enabled: false
  port: 8700

backup:
  enabled: false
  # In UTC.
  schedule: "0 3 * * *"
  keep: 14
  # The claim outlasts the release. If its class binds at the first use, `helm --wait` waits for a backup:
  # start one with `kubectl create job first-backup --from cronjob/NAME-backup`.
  storage:
    size: 20Gi
    className: ""
  tls:
    # NAME-backup, if empty.
    secret: ""
    ca: ca.pem
    cert: backup.pem
    key: backup.key

monitoring:
  # A PodMonitor, for the Prometheus Operator.
  enabled: false
  # Labels by which your Prometheus selects monitors and rules.
  labels: {}
  # These two cover all clusters, so give them to one release.
  # A PrometheusRule: --set-file monitoring.alerts=alerts.yml
  alerts: ""
  # A ConfigMap for Grafana's sidecar: --set-file monitoring.dashboard=grafana.json
  dashboard: ""

# Settings of `atomix serve`. They override those that the chart derives.
settings:
  # Set this after the first start, so that empty volumes never form a second cluster.
  # expect-cluster: true
  # A rollout can be undone for this time, or until `atomix upgrade finish`.
  hold-upgrades: 24h

# For a restore: the pods mount their volumes but run no server, and the pod NAME-backups mounts the backups.
# After each change, delete the servers' pods, because a rollout can't proceed without a majority.
maintenance: false

# Longest time for which the cluster's DNS may answer with a pod's previous address.
dnsCacheSeconds: 30
# Listen on IPv6 as well as IPv4. Turn it off if the nodes' kernel has no IPv6.
ipv6: true

# Labels of nodes over which the servers spread. A node that lacks one of them gets no server.
spreadOver: [topology.kubernetes.io/zone, kubernetes.io/hostname]
nodeSelector: {}
tolerations: []
podAnnotations: {}
# User of the processes, and group of the volumes. With null, the platform chooses, as OpenShift requires.
user: 10001
