{{- if and .Values.backups.enabled .Values.monitoring.alerts }}
{{- $job := printf `{namespace="%s", cronjob="%s-verify"}` .Release.Namespace .Release.Name -}}
# This alert needs kube-state-metrics. It waits longer than the job may run.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}-verify
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  groups:
    - name: {{ .Release.Name }}-verify
      rules:
        - alert: WritBackupUnverified
          expr: >-
            kube_cronjob_status_last_schedule_time{{ $job }}
            unless kube_cronjob_status_last_successful_time >= kube_cronjob_status_last_schedule_time
          for: 4h
          labels: {severity: ticket}
          annotations:
            summary: The latest backup has not passed its verification
            description: Read the log of the last Job of the CronJob {{ .Release.Name }}-verify. If the backup is damaged, run "writ backup create --full".
            runbook: docs/operate/alerts.md#writbackupunverified
{{- end }}
