# "make generate" generates this file from deploy/helm/writ. Change it with a kustomize patch.
# A shard has three replicas, however many nodes there are.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: writ}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: writ}
---
# This Service is for the nodes. None is ready alone, so they must find each other before they are.
apiVersion: v1
kind: Service
metadata: {name: writ-nodes}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: writ}
  ports:
    - {name: grpc, port: 7400, targetPort: grpc}
    - {name: gossip, port: 7402, targetPort: gossip}
---
# This Service is for clients. It leads to the nodes that are ready, and does not publish the metrics.
# Its ports have the names and numbers of the container's, which the network policies of EKS require.
apiVersion: v1
kind: Service
metadata: {name: writ}
spec:
  selector: {app.kubernetes.io/name: writ}
  ports:
    - {name: grpc, port: 7400, targetPort: grpc}
    - {name: http-api, port: 7404, targetPort: http-api}
    - {name: hooks, port: 7405, targetPort: hooks}
    - {name: http, port: 7401, targetPort: http-api} # the former port; remove it when all clients use 7404
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: writ
spec:
  # Before you change this, read docs/operate/kubernetes.md.
  replicas: 3
  serviceName: writ-nodes
  podManagementPolicy: Parallel
  # RollingUpdate can delete a pod while another one is down, so a rollout replaces the pods instead.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: writ}
  template:
    metadata:
      labels: {"app.kubernetes.io/name":"writ"}
      annotations: {"prometheus.io/port":"7401","prometheus.io/scheme":"https","prometheus.io/scrape":"true"}
    spec:
      terminationGracePeriodSeconds: 55
      # Two nodes on one machine would fail together.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: writ}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: writ}
      automountServiceAccountToken: false
      # Otherwise a Service named "writ" would add variables that begin with WRIT_.
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: writ
          image: "writ:dev"
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          args:
            - serve
            - --id=$(POD_NAME)
            - --advertise=$(POD_IP)
            - --cluster=writ
            - --initial-nodes=writ-0,writ-1,writ-2
            - --join=writ-0.writ-nodes:7402,writ-1.writ-nodes:7402,writ-2.writ-nodes:7402
            - --dir=/data/node # the volume itself may hold lost+found
            - --tls-cert=/etc/writ/tls/tls.crt
            - --tls-key=/etc/writ/tls/tls.key
            - --tls-ca=/etc/writ/tls/ca.crt
            - --gossip-key-file=/etc/writ/keys/gossip.key
            - --tokens=/etc/writ/keys/tokens.json
            - --secrets=/etc/writ/secrets/
            - --profiles=off
            - --memory-max-mb=1024
            - --disk-max-mb=9216
            - --log-format=json
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            # Kubernetes 1.35 and later copy this label from the machine. Without it, the node has no zone.
            - {name: WRIT_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: WRIT_HTTP_API, value: ":7404"}
            - {name: WRIT_HOOKS, value: ":7405"}
            # Without this, empty pods with the image of 0.13.0 would form a new cluster.
            - {name: WRIT_JOIN_ONLY, value: "true"}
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
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 2Gi
          # These mounts use no subPath, because a changed Secret would not reach it.
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /etc/writ/tls, readOnly: true}
            - {name: keys, mountPath: /etc/writ/keys, readOnly: true}
            - {name: secrets, mountPath: /etc/writ/secrets, readOnly: true}
            - {name: writ-tmp, mountPath: /tmp}
      volumes:
        - {name: tls, secret: {secretName: writ-tls}}
        - {name: keys, secret: {secretName: writ-keys}}
        - {name: secrets, secret: {secretName: writ-secrets, optional: true}}
        - {name: writ-tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
