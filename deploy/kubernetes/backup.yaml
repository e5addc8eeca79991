# Keep a copy of backup.key outside this cluster: no backup can be read without it.
apiVersion: batch/v1
kind: CronJob
metadata: {name: writ-backup}
spec:
  schedule: "17 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 10800 # one that hangs would keep all later ones from running
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          # Else the service "writ" becomes variables that begin with WRIT_.
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: writ
              image: writ
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              args:
                - backup
                - create
                - --addr=writ-0.writ-nodes:7400,writ-1.writ-nodes:7400,writ-2.writ-nodes:7400
                - --ca=/etc/writ/tls/ca.crt
                - --key-file=/etc/writ/backup/backup.key
                - --keep=48
              env:
                - {name: WRIT_TOKEN_FILE, value: /etc/writ/backup/backup.token}
              envFrom:
                - secretRef: {name: writ-bucket}
              resources:
                requests: {cpu: 250m, memory: 512Mi}
              volumeMounts:
                - {name: secret, mountPath: /etc/writ/backup, readOnly: true}
                - {name: tmp, mountPath: /tmp}
                - {name: ca, mountPath: /etc/writ/tls, readOnly: true}
          volumes:
            - {name: secret, secret: {secretName: writ-backup}}
            - {name: tmp, emptyDir: {}}
            - {name: ca, secret: {secretName: writ-tls, items: [{key: ca.crt, path: ca.crt}]}}
