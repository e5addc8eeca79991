{{- include "writ.defaults" . }}
{{- if not .Values.restore.enabled }}
{{- $issuers := .Values.issuers | default dict }}
{{- if and (or $issuers.kubernetes $issuers.secretName) (not $issuers.enabled) }}
{{- fail "issuers.kubernetes and issuers.secretName have no effect without issuers.enabled: set it to true, or remove them" }}
{{- end }}
{{- $name := .Release.Name -}}
# This Service is for the nodes. None is ready alone, so they must find each other before they are.
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}-nodes}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "writ.nodeLabels" . }}
  ports:
    - {name: grpc, port: 7400, targetPort: grpc}
    - {name: gossip, port: 7402, targetPort: gossip}
---
# This Service is for clients. It leads to the nodes that are ready, and does not publish the metrics.
# Its ports have the names and numbers of the container's, which the network policies of EKS require.
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}}
spec:
  selector: {{ include "writ.nodeLabels" . }}
  ports:
    - {name: grpc, port: 7400, targetPort: grpc}
    - {name: http-api, port: 7404, targetPort: http-api}
    - {name: hooks, port: 7405, targetPort: hooks}
    {{- if .Values.service.legacyHTTPPort }}
    - {name: http, port: 7401, targetPort: http-api} # the former port; remove it when all clients use 7404
    {{- end }}
---
# A shard has three replicas, however many nodes there are.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ $name }}}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "writ.nodeLabels" . }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- if .Values.rollout.enabled }}
  annotations: {writ/spec-id: {{ include "writ.specID" . | quote }}}
  {{- end }}
spec:
  # Before you change this, read docs/operate/kubernetes.md.
  replicas: {{ .Values.nodes }}
  serviceName: {{ $name }}-nodes
  podManagementPolicy: Parallel
  # RollingUpdate can delete a pod while another one is down, so a rollout replaces the pods instead.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  minReadySeconds: 10
  selector:
    matchLabels: {{ include "writ.nodeLabels" . }}
  template:
    metadata:
      labels: {{ merge (dict "app.kubernetes.io/name" $name) .Values.podLabels | toJson }}
      {{- $scrape := dict "prometheus.io/scrape" "true" "prometheus.io/port" "7401" "prometheus.io/scheme" "https" }}
      {{- with merge (dict) .Values.podAnnotations (ternary (dict) $scrape .Values.monitoring.podMonitor) }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      terminationGracePeriodSeconds: 55
      {{- if .Values.scheduling.onePerMachine }}
      # Two nodes on one machine would fail together.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "writ.nodeLabels" . }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ include "writ.nodeLabels" . }}
      {{- include "writ.pod" . | nindent 6 }}
          args:
            - serve
            - --id=$(POD_NAME)
            - --advertise=$(POD_IP)
            - --cluster={{ .Values.clusterName | default $name }}
            - --initial-nodes={{ $name }}-0,{{ $name }}-1,{{ $name }}-2
            - --join={{ include "writ.firstNodes" (list . 7402) }}
            - --dir=/data/node # the volume itself may hold lost+found
            - --tls-cert=/etc/writ/tls/tls.crt
            - --tls-key=/etc/writ/tls/tls.key
            - --tls-ca=/etc/writ/tls/ca.crt
            - --gossip-key-file=/etc/writ/keys/gossip.key
            - --tokens=/etc/writ/keys/tokens.json
            {{- if $issuers.enabled }}
            - --issuers=/etc/writ/issuers/issuers.json
            {{- end }}
            - --secrets=/etc/writ/secrets/
            - --profiles=off
            - --memory-max-mb={{ int .Values.memoryMaxMB }}
            - --disk-max-mb={{ int .Values.storage.diskMaxMB }}
            - --log-format=json
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            # Kubernetes 1.35 and later copy this label from the machine. Without it, the node has no zone.
            - {name: WRIT_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: WRIT_HTTP_API, value: ":7404"}
            - {name: WRIT_HOOKS, value: ":7405"}
            # Without this, empty pods with the image of 0.13.0 would form a new cluster.
            - {name: WRIT_JOIN_ONLY, value: "true"}
            {{- if .Values.noExamples }}
            - {name: WRIT_NO_EXAMPLES, value: "true"}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: grpc, containerPort: 7400}
            - {name: http, containerPort: 7401} # probes and metrics
            - {name: gossip, containerPort: 7402} # also UDP
            - {name: raft, containerPort: 7403}
            - {name: http-api, containerPort: 7404}
            - {name: hooks, containerPort: 7405}
          # The node keeps serving until the Service has stopped routing to it.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
          # These paths answer plain HTTP under TLS too. A node that waits for the others is alive.
          startupProbe:
            httpGet: {port: http, path: /healthz}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {port: http, path: /healthz}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {port: http, path: /readyz}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          # These mounts use no subPath, because a changed Secret would not reach it.
          volumeMounts:
            - {name: {{ .Values.storage.claim }}, mountPath: /data}
            - {name: tls, mountPath: /etc/writ/tls, readOnly: true}
            - {name: keys, mountPath: /etc/writ/keys, readOnly: true}
            - {name: secrets, mountPath: /etc/writ/secrets, readOnly: true}
            {{- if $issuers.enabled }}
            - {name: writ-issuers, mountPath: /etc/writ/issuers, readOnly: true}
            {{- end }}
            {{- if $issuers.kubernetes }}
            - {name: writ-kubernetes, mountPath: /etc/writ/kubernetes, readOnly: true}
            {{- end }}
            {{- $mounted := list }}
            {{- range .Values.extraVolumeMounts }}
            {{- $mounted = append $mounted (clean .mountPath) }}
            - {{ toJson . }}
            {{- end }}
            {{- if not (has "/tmp" $mounted) }}
            - {name: writ-tmp, mountPath: /tmp}
            {{- end }}
      volumes:
        - {name: tls, secret: {secretName: {{ include "writ.tlsSecret" . }}}}
        - {name: keys, secret: {secretName: {{ .Values.tokens.secretName | default (print $name "-keys") }}}}
        - {name: secrets, secret: {secretName: {{ .Values.connectors.secretName | default (print $name "-secrets") }}, optional: true}}
        {{- if $issuers.enabled }}
        - {name: writ-issuers, secret: {secretName: {{ $issuers.secretName | default (print $name "-issuers") }}}}
        {{- end }}
        {{- if $issuers.kubernetes }}
        - name: writ-kubernetes
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3600}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
        {{- end }}
        - {name: writ-tmp, emptyDir: {}}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: {{ .Values.storage.claim }}}
      spec:
        {{- include "writ.claimSpec" . | nindent 8 }}
{{- end }}
