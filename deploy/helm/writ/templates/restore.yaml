{{- include "writ.defaults" . }}
{{- if .Values.restore.enabled }}
{{- if eq .Values.storage.claim "data" }}
{{- fail "a restore needs new claims, so that the old data stays: set storage.claim to a name that you have not used, such as restored" }}
{{- end }}
{{- range ((lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name).spec).volumeClaimTemplates }}
{{- if eq .metadata.name $.Values.storage.claim }}
{{- fail (printf "the cluster runs on the claims named %s, and restore.enabled would stop it: set that to false, or for another restore, set storage.claim to a name that you have not used" .metadata.name) }}
{{- end }}
{{- end }}
{{- $survivors := .Values.restore.recoverFrom }}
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
            {{- if $survivors }}
            - cluster
            - recover
            {{- range $survivors }}
            - /old/{{ . }}/node
            {{- end }}
            - --yes
            - --id={{ .Release.Name }}-0
            {{- else }}
            - backup
            - restore
            - --key-file=/etc/writ/backup/backup.key
            - --id={{ .Release.Name }}-0 # for a point in time, add --at=2026-03-01T14:30:00Z
            {{- end }}
            - --dir=/data/node
            {{- range .Values.restore.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- with .Values.backups.extraEnv }}
          env: {{ toJson . }}
          {{- end }}
          envFrom:
            - secretRef: {name: {{ include "writ.bucketSecret" . }}{{ if $survivors }}, optional: true{{ end }}}
          resources:
            {{- toYaml .Values.backups.resources | nindent 12 }}
          volumeMounts:
            - {name: secret, mountPath: /etc/writ/backup, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- range .Values.backups.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
            {{- range $i, $old := $survivors }}
            - {name: old-{{ $i }}, mountPath: /old/{{ $old }}}
            {{- end }}
            - {name: data, mountPath: /data}
      volumes:
        - {name: secret, secret: {secretName: {{ include "writ.backupSecret" . }}{{ if $survivors }}, optional: true{{ end }}}}
        - {name: tmp, emptyDir: {}}
        {{- range .Values.backups.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
        {{- range $i, $old := $survivors }}
        - {name: old-{{ $i }}, persistentVolumeClaim: {claimName: {{ $old }}}}
        {{- end }}
        - {name: data, persistentVolumeClaim: {claimName: {{ $claim }}}}
{{- end }}
