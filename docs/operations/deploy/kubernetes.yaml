# Generated from the Helm chart by `cargo xtask chart` (checksum 6cc89bdd). Edit a copy.
---
# Source: atomix/templates/servers.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: atomix
  labels:
    app.kubernetes.io/instance: atomix
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: "atomix" }
---
# Source: atomix/templates/servers.yaml
apiVersion: v1
kind: Service
metadata:
  name: atomix
  labels:
    app.kubernetes.io/instance: atomix
  annotations:
    atomix/placement: separate
spec:
  clusterIP: None
  # Servers must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: "atomix" }
  ports:
    - { name: atomix, port: 8701 }
    - { name: admin, port: 9701 }
---
# Source: atomix/templates/servers.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: atomix
  labels:
    app.kubernetes.io/instance: atomix
  annotations:
    atomix/pod-checksum: fc0bebb6e20e45520942c70365ddaded4253addf92a3138ac5c474aa663c5916
spec:
  serviceName: "atomix"
  replicas: 3
  # A new cluster needs all servers at once.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: "atomix" }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: atomix
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # A voter may take 25 s to hand its vote to a standby.
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: atomix
            topologyKey: kubernetes.io/hostname
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/name: atomix
          maxSkew: 1
          nodeTaintsPolicy: Honor
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
        - labelSelector:
            matchLabels:
              app.kubernetes.io/name: atomix
          maxSkew: 1
          nodeTaintsPolicy: Honor
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
      containers:
        - name: atomix
          image: atomix:0.3.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: NS, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: ATOMIX_ADMIN, value: "[::]:9701" }
            - { name: ATOMIX_ADVERTISE, value: "$(POD).atomix.$(NS).svc:8701" }
            - { name: ATOMIX_CLUSTER_NAME, value: "atomix.$(NS)" }
            - { name: ATOMIX_DATA_DIR, value: "/var/lib/atomix/data" }
            - { name: ATOMIX_HOLD_UPGRADES, value: "24h" }
            - { name: ATOMIX_HTTP_HOST, value: "atomix,atomix.$(NS),atomix.$(NS).svc,atomix.$(NS).svc.cluster.local,atomix-http,atomix-http.$(NS),atomix-http.$(NS).svc,atomix-http.$(NS).svc.cluster.local" }
            - { name: ATOMIX_LISTEN, value: "[::]:8701" }
            - { name: ATOMIX_MAX_STATE_MEMORY, value: "1024Mi" }
            - { name: ATOMIX_REQUIRE_AUTH, value: "true" }
            - { name: ATOMIX_SEEDS, value: "atomix-0.atomix.$(NS).svc:8701,atomix-1.atomix.$(NS).svc:8701,atomix-2.atomix.$(NS).svc:8701" }
            - { name: ATOMIX_TLS_CA, value: "/etc/atomix/tls/ca.pem" }
            - { name: ATOMIX_TLS_CA_KEY, value: "/etc/atomix/tls/ca.key" }
            - { name: ATOMIX_VOTERS, value: "3" }
            # Where Kubernetes does not copy this label from the node to the pod, the server has no zone.
            - name: ATOMIX_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
          ports:
            - { name: atomix, containerPort: 8701 }
            - { name: admin, containerPort: 9701 }
          args: [serve]
          livenessProbe:
            httpGet: { path: /live, port: admin }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /ready, port: admin }
            # A new pod has a new address. Until DNS caches have it, the other servers can't dial this one,
            # so a rollout or a drain must not stop the next pod.
            initialDelaySeconds: 35
            periodSeconds: 2
          # The server needs three times its memory quota.
          resources:
            limits:
              memory: 3Gi
            requests:
              cpu: 500m
              memory: 3Gi
          volumeMounts:
            - { name: data, mountPath: /var/lib/atomix }
            # For the temporary files of `atomix export` and `atomix import`.
            - { name: tmp, mountPath: /tmp }
            # Without subPath, so that renewed certificates arrive.
            - { name: tls, mountPath: /etc/atomix/tls, readOnly: true }
      volumes:
        - { name: tmp, emptyDir: {} }
        - name: tls
          secret: { secretName: "atomix-tls", defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
