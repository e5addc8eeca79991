{{- define "writ.tlsSecret" }}{{ .Values.tls.secretName | default (print .Release.Name "-tls") }}{{ end }}
{{- define "writ.backupSecret" }}{{ .Values.backups.secretName | default (print .Release.Name "-backup") }}{{ end }}
{{- define "writ.bucketSecret" }}{{ .Values.backups.bucketSecretName | default (print .Release.Name "-bucket") }}{{ end }}

{{- /* writ.nodeLabels selects the pods of the nodes. */}}
{{- define "writ.nodeLabels" }}{app.kubernetes.io/name: {{ .Release.Name }}}{{ end }}

{{- /* writ.firstNodes lists the three nodes that form the cluster. It takes the chart's context and a port. */}}
{{- define "writ.firstNodes" }}
{{- $name := (first .).Release.Name }}
{{- range $i := until 3 }}{{ if $i }},{{ end }}{{ $name }}-{{ $i }}.{{ $name }}-nodes:{{ last $ }}{{ end }}
{{- end }}

{{- /* writ.specID differs between any two releases that render different pods. */}}
{{- define "writ.specID" }}{{ list .Chart.Version .Values | toJson | sha256sum | trunc 16 }}{{ end }}

{{- /* writ.pod is writ.podBase for the pods that do not call Kubernetes. */}}
{{- define "writ.pod" -}}
{{- with .Values.serviceAccountName -}}
serviceAccountName: {{ . }}
{{ end -}}
automountServiceAccountToken: false
{{ include "writ.podBase" . }}
{{- end }}

{{- /* writ.podBase is the part of a pod's spec that all pods share. It ends inside the only container. */}}
{{- define "writ.podBase" -}}
{{- with .Values.scheduling.priorityClassName -}}
priorityClassName: {{ . }}
{{ end -}}
{{- with .Values.image.pullSecrets -}}
imagePullSecrets: {{ toJson . }}
{{ end -}}
{{- with .Values.scheduling.nodeSelector -}}
nodeSelector: {{ toJson . }}
{{ end -}}
{{- with .Values.scheduling.tolerations -}}
tolerations: {{ toJson . }}
{{ end -}}
# Otherwise a Service named "writ" would add variables that begin with WRIT_.
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
containers:
  - name: writ
    image: {{ print .Values.image.repository ":" .Values.image.tag | quote }}
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
{{- end }}

{{- define "writ.claimSpec" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ . }}
{{- end }}
resources:
  requests: {storage: {{ .Values.storage.size }}}
{{- end }}

{{- /* writ.seconds converts a duration such as 1h30m to seconds. */}}
{{- define "writ.seconds" }}
{{- $sum := 0 }}
{{- range regexFindAll "[0-9]+[smh]" . -1 }}
{{- $sum = add $sum (mul (regexFind "[0-9]+" . | atoi) (get (dict "s" 1 "m" 60 "h" 3600) (trunc -1 .))) }}
{{- end }}
{{- $sum }}
{{- end }}
