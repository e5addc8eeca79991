{{- include "writ.defaults" . }}
{{- $name := .Release.Name }}
{{- if .Values.restore.enabled -}}
# Helm runs the hooks of the revision to which it rolls back. This revision has no nodes, so this Job always fails.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-guard
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
    argocd.argoproj.io/hook: Skip
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 300
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- include "writ.podBase" . | nindent 6 }}
          # Every version of Writ prints an argument that it does not know.
          args: ["REFUSED: this revision has restore.enabled, so a rollback to it would stop the cluster. See docs/operate/kubernetes.md#a-refused-upgrade-or-rollback"]
          resources:
            {{- toYaml .Values.rollout.resources | nindent 12 }}
{{- else if .Values.rollout.guard -}}
# This Job fails an upgrade or a rollback that would take the pod of a member away.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-guard
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-weight: "1" # after the check of the image
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed,hook-succeeded
    argocd.argoproj.io/hook: PreSync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ include "writ.seconds" .Values.rollout.imageWait | atoi | max 300 | add 60 }}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}-rollout}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- include "writ.podBase" . | nindent 6 }}
          args:
            - cluster
            - rollout
            - {{ $name }}
            - --check-pods={{ .Values.nodes }}
            - --addr={{ include "writ.firstNodes" (list . 7400) }}
            - --ca=/etc/writ/tls/ca.crt
            - --optional-token=/etc/writ/rollout/rollout.token
          resources:
            {{- toYaml .Values.rollout.resources | nindent 12 }}
          volumeMounts:
            - {name: token, mountPath: /etc/writ/rollout, readOnly: true}
            - {name: ca, mountPath: /etc/writ/tls, readOnly: true}
      volumes:
        - {name: token, secret: {secretName: {{ .Values.rollout.secretName | default (print $name "-rollout") }}, optional: true}}
        - {name: ca, secret: {secretName: {{ include "writ.tlsSecret" . }}, items: [{key: ca.crt, path: ca.crt}], optional: true}}
{{- end }}
