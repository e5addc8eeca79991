{{- include "writ.defaults" . }}
{{- if .Values.monitoring.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  selector:
    matchLabels: {{ include "writ.nodeLabels" . }}
  podMetricsEndpoints:
    - port: http
      scheme: https
      # Prometheus connects to a pod's IP address, which the certificate does not cover.
      tlsConfig:
        serverName: {{ .Release.Name }}
        ca: {secret: {name: {{ include "writ.tlsSecret" . }}, key: ca.crt}}
      # Alerts then name the node, and a restarted pod stays the same target.
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}
{{- with .Values.monitoring.rules | default (ternary (.Files.Get "rules.yml") "" .Values.monitoring.alerts) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $.Release.Name }}
  labels: {{ toJson $.Values.monitoring.labels }}
spec:
  {{- nindent 2 . }}
{{- end }}
