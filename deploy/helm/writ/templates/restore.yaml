{{- include "writ.defaults" . }}
{{- if .Values.restore.enabled }}
{{- if eq .Values.storage.claim "data" }}
{{- fail "a restore needs new claims, so that the old data stays: set storage.claim to a name that you have not used, such as restored" }}
{{- end }}
{{- $claim := print .Values.storage.claim "-" .Release.Name "-0" -}}
# The StatefulSet later uses this claim for its first node, because of its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  # The claim must stay when it is no longer among the manifests.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  {{- include "writ.claimSpec" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata: {name: {{ .Release.Name }}-restore}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      {{- include "writ.pod" . | nindent 6 }}
          args:
            - backup
            - restore
            - --key-file=/etc/writ/backup/backup.key
            - --id={{ .Release.Name }}-0 # for a point in time, add --at=2026-03-01T14:30:00Z
            - --dir=/data/node
            {{- range .Values.restore.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- with .Values.backups.extraEnv }}
          env: {{ toJson . }}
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
            - {name: data, mountPath: /data}
      volumes:
        - {name: secret, secret: {secretName: {{ include "writ.backupSecret" . }}}}
        - {name: tmp, emptyDir: {}}
        {{- range .Values.backups.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
        - {name: data, persistentVolumeClaim: {claimName: {{ $claim }}}}
{{- end }}
