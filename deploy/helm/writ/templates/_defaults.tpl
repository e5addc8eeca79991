{{- /*
writ.defaults adds the values that "helm upgrade --reuse-values" leaves out, because it keeps the defaults of the
installed chart. A new value belongs here unless its default is empty. Templates that read one include this first.
*/}}
{{- define "writ.defaults" }}
{{- /* These are the values of the oldest charts. In later ones, a field of the security context is missing if it was set to null. */}}
{{- $lacking := not (and (hasKey .Values.scheduling "priorityClassName") (hasKey .Values.monitoring "alerts") .Values.rollout) }}
{{- if and $lacking (not (and .Values.podSecurityContext (.Values.rollout).wait (.Values.rollout).resources)) }}
{{- $context := dict "runAsNonRoot" true "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532 "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- include "writ.fill" (list .Values (dict "rollout" dict "podSecurityContext" dict "podLabels" dict "podAnnotations" dict)) }}
{{- include "writ.fill" (list .Values.podSecurityContext $context) }}
{{- include "writ.fill" (list .Values.rollout (dict "enabled" true "wait" "10m" "resources" (dict "requests" (dict "cpu" "50m" "memory" "64Mi")))) }}
{{- end }}
{{- include "writ.fill" (list .Values.rollout (dict "imageWait" "5m" "guard" true)) }}
{{- include "writ.fill" (list .Values.monitoring (dict "alerts" false)) }}
{{- end }}

{{- /* writ.fill gives a map the entries of a second one that it lacks. Unlike merge, it keeps false and 0. */}}
{{- define "writ.fill" }}
{{- range $key, $value := last . }}
{{- if not (hasKey (first $) $key) }}{{ $_ := set (first $) $key $value }}{{ end }}
{{- end }}
{{- end }}
