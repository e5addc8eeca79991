# "make generate" generates this file from deploy/helm/writ. Change it with a kustomize patch.
# This Deployment makes backups, and archives the log between them for point-in-time restore.
# It gets only the public half of the backup key.
apiVersion: apps/v1
kind: Deployment
metadata: {name: writ-backup}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: writ-backup}
  template:
    metadata:
      labels: {app.kubernetes.io/name: writ-backup}
    spec:
      automountServiceAccountToken: false
      # Otherwise a Service named "writ" would add variables that begin with WRIT_.
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: writ
          image: "writ:dev"
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          args:
            - backup
            - run
            - --addr=writ-0.writ-nodes:7400,writ-1.writ-nodes:7400,writ-2.writ-nodes:7400
            - --ca=/etc/writ/tls/ca.crt
            - --key-file=/etc/writ/backup/backup.pub
            - "--schedule=6h"
            - --log-every=10s
            - --keep-for=48h
          env:
            - {name: WRIT_TOKEN_FILE, value: /etc/writ/backup/backup.token}
          envFrom:
            - secretRef: {name: writ-bucket}
          resources:
            requests:
              cpu: 250m
              memory: 512Mi
          volumeMounts:
            - {name: secret, mountPath: /etc/writ/backup, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            - {name: ca, mountPath: /etc/writ/tls, readOnly: true}
      volumes:
        - name: secret
          secret:
            secretName: writ-backup
            items: [{key: backup.token, path: backup.token}, {key: backup.pub, path: backup.pub}]
        - {name: tmp, emptyDir: {}}
        - {name: ca, secret: {secretName: writ-tls, items: [{key: ca.crt, path: ca.crt}]}}
---
# This job checks that the latest backup can be restored. Alert on its failures.
# It needs the secret key, and unpacks all shards into /tmp, unencrypted.
apiVersion: batch/v1
kind: CronJob
metadata: {name: writ-verify}
spec:
  schedule: "17 4 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 10800 # a job that hangs would block all later ones
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          # Otherwise a Service named "writ" would add variables that begin with WRIT_.
          enableServiceLinks: false
          securityContext:
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: writ
              image: "writ:dev"
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              args:
                - backup
                - verify
                - --key-file=/etc/writ/backup/backup.key
              envFrom:
                - secretRef: {name: writ-bucket}
              resources:
                requests:
                  cpu: 250m
                  memory: 512Mi
              volumeMounts:
                - {name: secret, mountPath: /etc/writ/backup, readOnly: true}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - {name: secret, secret: {secretName: writ-backup, items: [{key: backup.key, path: backup.key}]}}
            - {name: tmp, emptyDir: {}}
