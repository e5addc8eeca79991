{{- include "writ.defaults" . }}
{{- if and .Values.backups.enabled (not .Values.restore.enabled) }}
{{- $name := .Release.Name -}}
# This Deployment makes backups, and archives the log between them for point-in-time restore.
# It gets only the public half of the backup key.
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ $name }}-backup}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}-backup}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}-backup}
    spec:
      {{- include "writ.pod" . | nindent 6 }}
          args:
            - backup
            - run
            - --addr={{ include "writ.firstNodes" (list . 7400) }}
            - --ca=/etc/writ/tls/ca.crt
            - --key-file=/etc/writ/backup/backup.pub
            - {{ print "--schedule=" .Values.backups.schedule | quote }}
            - --log-every={{ .Values.backups.logEvery }}
            - --keep-for={{ .Values.backups.keepFor }}
          env:
            - {name: WRIT_TOKEN_FILE, value: /etc/writ/backup/backup.token}
            {{- range .Values.backups.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          envFrom:
            - secretRef: {name: {{ include "writ.bucketSecret" . }}}
          resources:
            {{- toYaml .Values.backups.resources | nindent 12 }}
          volumeMounts:
            - {name: secret, mountPath: /etc/writ/backup, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- range .Values.backups.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
            - {name: ca, mountPath: /etc/writ/tls, readOnly: true}
      volumes:
        - name: secret
          secret:
            secretName: {{ include "writ.backupSecret" . }}
            items: [{key: backup.token, path: backup.token}, {key: backup.pub, path: backup.pub}]
        - {name: tmp, emptyDir: {}}
        {{- range .Values.backups.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
        - {name: ca, secret: {secretName: {{ include "writ.tlsSecret" . }}, items: [{key: ca.crt, path: ca.crt}]}}
---
# This job checks that the latest backup can be restored. Alert on its failures.
# It needs the secret key, and unpacks all shards into /tmp, unencrypted.
apiVersion: batch/v1
kind: CronJob
metadata: {name: {{ $name }}-verify}
spec:
  schedule: {{ quote .Values.backups.verifySchedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 10800 # a job that hangs would block all later ones
      template:
        spec:
          restartPolicy: Never
          {{- include "writ.pod" . | nindent 10 }}
              args:
                - backup
                - verify
                - --key-file=/etc/writ/backup/backup.key
              {{- with .Values.backups.extraEnv }}
              env: {{ toJson . }}
              {{- end }}
              envFrom:
                - secretRef: {name: {{ include "writ.bucketSecret" . }}}
              resources:
                {{- toYaml .Values.backups.resources | nindent 16 }}
              volumeMounts:
                - {name: secret, mountPath: /etc/writ/backup, readOnly: true}
                - {name: tmp, mountPath: /tmp}
                {{- range .Values.backups.extraVolumeMounts }}
                - {{ toJson . }}
                {{- end }}
          volumes:
            - {name: secret, secret: {secretName: {{ include "writ.backupSecret" . }}, items: [{key: backup.key, path: backup.key}]}}
            - {name: tmp, emptyDir: {}}
            {{- range .Values.backups.extraVolumes }}
            - {{ toJson . }}
            {{- end }}
{{- end }}
