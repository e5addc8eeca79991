{{- include "writ.defaults" . }}
{{- if and .Release.IsInstall (not .Values.restore.enabled) (not .Values.joinOnly) }}
{{- $name := .Release.Name -}}
# This Job forms the cluster. If it ran at an upgrade or a sync, nodes that have lost their volumes would start again
# without any data.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-init
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-weight: "-1" # before the Job that waits for the nodes
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed,hook-succeeded
    argocd.argoproj.io/hook: Skip
spec:
  # "helm template" takes each rendering for an installation. Only a real one can look at Kubernetes.
  suspend: {{ empty (lookup "v1" "Secret" .Release.Namespace "") }}
  backoffLimit: 0
  activeDeadlineSeconds: {{ include "writ.seconds" .Values.rollout.wait | atoi | add 60 }}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}-rollout}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- include "writ.podBase" . | nindent 6 }}
          args:
            - cluster
            - init
            - --wait={{ .Values.rollout.wait }}
            - --addr={{ include "writ.firstNodes" (list . 7400) }}
            - --ca=/etc/writ/tls/ca.crt
          env:
            - {name: WRIT_TOKEN_FILE, value: /etc/writ/rollout/rollout.token}
          resources:
            {{- toYaml .Values.rollout.resources | nindent 12 }}
          volumeMounts:
            - {name: token, mountPath: /etc/writ/rollout, readOnly: true}
            - {name: ca, mountPath: /etc/writ/tls, readOnly: true}
      volumes:
        # Without this Secret, the Job fails and names the file, instead of waiting.
        - {name: token, secret: {secretName: {{ .Values.rollout.secretName | default (print $name "-rollout") }}, optional: true}}
        - {name: ca, secret: {secretName: {{ include "writ.tlsSecret" . }}, items: [{key: ca.crt, path: ca.crt}]}}
{{- end }}
