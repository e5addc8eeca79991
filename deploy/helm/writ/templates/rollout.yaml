{{- include "writ.defaults" . }}
{{- if and .Values.rollout.enabled (not .Values.restore.enabled) }}
{{- $name := print .Release.Name "-rollout" }}
{{- $pods := list }}
{{- range until (int .Values.nodes) }}{{ $pods = append $pods (print $.Release.Name "-" .) }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $name }}}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ .Release.Name }}]}
  - {apiGroups: [""], resources: [pods], verbs: [get, delete], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $name }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}]
{{- with include "writ.seconds" .Values.rollout.imageWait | atoi }}
---
# This Job fails an upgrade whose image cannot start, before the backups or any other object get that image.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-image
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    argocd.argoproj.io/hook: PreSync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
spec:
  backoffLimit: 1
  activeDeadlineSeconds: {{ . }}
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- include "writ.podBase" $ | nindent 6 }}
          args: [version]
          resources:
            {{- toYaml $.Values.rollout.resources | nindent 12 }}
{{- end }}
---
# This Job replaces the outdated pods, and succeeds when all are up to date and ready.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation
    # Argo CD would delay a PostSync hook until all pods are ready, so no upgrade could repair a pod.
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
spec:
  backoffLimit: 0
  # A pod that cannot start never fails. One that runs gives up earlier, and says why.
  activeDeadlineSeconds: {{ mul (add1 .Values.nodes) (include "writ.seconds" .Values.rollout.wait | atoi | add 60) }}
  # A drain of the Job's own machine is no failure.
  podFailurePolicy:
    rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}]
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      {{- include "writ.podBase" . | nindent 6 }}
          args:
            - cluster
            - rollout
            - {{ .Release.Name }}
            - --spec-id={{ include "writ.specID" . }}
            - --wait={{ .Values.rollout.wait }}
            - --addr={{ include "writ.firstNodes" (list . 7400) }}
            - --ca=/etc/writ/tls/ca.crt
            - --optional-token=/etc/writ/rollout/rollout.token
          resources:
            {{- toYaml .Values.rollout.resources | nindent 12 }}
          volumeMounts:
            - {name: token, mountPath: /etc/writ/rollout, readOnly: true}
            - {name: ca, mountPath: /etc/writ/tls, readOnly: true}
      volumes:
        - {name: token, secret: {secretName: {{ .Values.rollout.secretName | default $name }}, optional: true}}
        - {name: ca, secret: {secretName: {{ include "writ.tlsSecret" . }}, items: [{key: ca.crt, path: ca.crt}]}}
{{- end }}
