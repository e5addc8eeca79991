# "make generate" generates this file from deploy/helm/writ. Change it with a kustomize patch.
# The StatefulSet later uses this claim for its first node, because of its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: restored-writ-0
  # The claim must stay when it is no longer among the manifests.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
---
apiVersion: batch/v1
kind: Job
metadata: {name: writ-restore}
spec:
  backoffLimit: 0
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
            - restore
            - --key-file=/etc/writ/backup/backup.key
            - --id=writ-0 # for a point in time, add --at=2026-03-01T14:30:00Z
            - --dir=/data/node
          envFrom:
            - secretRef: {name: writ-bucket}
          resources:
            requests:
              cpu: 250m
              memory: 512Mi
          volumeMounts:
            - {name: secret, mountPath: /etc/writ/backup, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            - {name: data, mountPath: /data}
      volumes:
        - {name: secret, secret: {secretName: writ-backup}}
        - {name: tmp, emptyDir: {}}
        - {name: data, persistentVolumeClaim: {claimName: restored-writ-0}}
