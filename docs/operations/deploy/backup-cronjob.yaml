# Generated from the Helm chart by `cargo xtask chart` (checksum 9e5ab02e). Edit a copy.
---
# Source: atomix/templates/backup.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: atomix-backups
  labels:
    app.kubernetes.io/instance: atomix
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 20Gi }
---
# Source: atomix/templates/backup.yaml
apiVersion: batch/v1
kind: CronJob
metadata:
  name: atomix-backup
  labels:
    app.kubernetes.io/instance: atomix
spec:
  schedule: "0 3 * * *"
  timeZone: Etc/UTC
  suspend: false
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 4
      activeDeadlineSeconds: 3600
      template:
        metadata:
          # With the servers' label, the pod would be part of their service.
          labels:
            app.kubernetes.io/name: atomix-backup
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: backup
              image: atomix:0.3.0
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              # Writes a new file, verifies it, and only then removes the oldest.
              args: [backup, /backups, --keep, "14", --timeout, 5m]
              env:
                - { name: NS, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
                - { name: ATOMIX_CLUSTER, value: "atomix.$(NS).svc:8701" }
                - { name: ATOMIX_TLS_CA, value: "/etc/atomix/backup/ca.pem" }
                - { name: ATOMIX_TLS_CERT, value: "/etc/atomix/backup/backup.pem" }
                - { name: ATOMIX_TLS_KEY, value: "/etc/atomix/backup/backup.key" }
              # The verification loads the state, so it needs about as much memory as a server.
              resources:
                limits:
                  memory: 3Gi
                requests:
                  cpu: 100m
                  memory: 3Gi
              volumeMounts:
                - { name: backups, mountPath: /backups }
                - { name: tls, mountPath: /etc/atomix/backup, readOnly: true }
          volumes:
            - name: backups
              persistentVolumeClaim: { claimName: atomix-backups }
            - name: tls
              secret:
                secretName: "atomix-backup"
                defaultMode: 0440
                # If this is the servers' secret, the job must not get the CA's key.
                items:
                  - { key: "ca.pem", path: "ca.pem" }
                  - { key: "backup.pem", path: "backup.pem" }
                  - { key: "backup.key", path: "backup.key" }
